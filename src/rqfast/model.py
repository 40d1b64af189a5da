"""The module that pickles of the first release name for these values."""

from .messages import DeadLetter, GroupInfo, Message, Stats, StoredMessage
from .messages import _unpickle as _rebuild

__all__ = ["DeadLetter", "GroupInfo", "Message", "Stats", "StoredMessage", "_rebuild"]
