"""The import path of `connect` and `connect_async` in the first release."""

from .transport.connect import connect, connect_async

__all__ = ["connect", "connect_async"]
