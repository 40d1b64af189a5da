"""The SQL statements of rqfast. The .sql files here explain them. They are rendered for each queue."""

from .statements import Statements

__all__ = ["Statements"]
