"""`rqfast publish` and the helpers that only this command uses."""

from .command import publish

__all__ = ["publish"]
