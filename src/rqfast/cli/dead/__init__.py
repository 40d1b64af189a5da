"""`rqfast dead` and the helpers that only this command uses."""

from .command import dead

__all__ = ["dead"]
