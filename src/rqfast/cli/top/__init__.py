"""`rqfast top` and the helpers that only this command uses."""

from .command import top

__all__ = ["top"]
