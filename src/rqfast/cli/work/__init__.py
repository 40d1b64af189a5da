"""`rqfast work` and the helpers that only this command uses."""

from .command import work

__all__ = ["work"]
