"""Hide passwords where a tool shows the local variables of a traceback, as error trackers do."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any


class RedactedStr(str):
    """A text that prints as '***'."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "'***'"


def redact_url(url: Any) -> Any:
    """Return a URL as `RedactedStr`.

    URL objects of other libraries, bytes and collections become an empty object with the same type name, which the
    check of the URL refuses like the original. Anything else is returned unchanged.
    """
    if isinstance(url, str):
        return RedactedStr(str.__str__(url))
    if isinstance(url, bytes | bytearray | list | tuple | set | dict) or hasattr(url, "password"):
        return type(type(url).__name__, (), {})()
    return url


def hidden_auth(auth: Any) -> Any:
    """Return a pair (user, password) of `RedactedStr`.

    Anything else becomes an empty text, which the check of `auth=` refuses like the original.
    """
    if auth is None:
        return None
    if isinstance(auth, tuple) and len(auth) == 2 and all(isinstance(part, str) for part in auth):
        return tuple(redact_url(part) for part in auth)
    return RedactedStr()


def repr_of(transport: object, describe: Callable[[], str]) -> str:
    """Return the repr of a transport, also of one that `__init__` has not finished.

    Debuggers and test runners print such a transport with the error that stopped it.
    """
    try:
        details = describe()
    except AttributeError:
        details = "not open"
    return f"<{type(transport).__name__} {details}>"


def redact_options(options: Any) -> Any:
    """Return the same options with hidden credentials."""
    return options | {"auth": hidden_auth(options["auth"])} if "auth" in options else options
