"""Hide passwords in errors that repeat an argument, and in local variables, which error trackers show."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Any

# The places of a password in an argument. The first group is the text before it, and the second is the password.
_PASSWORDS = (
    # A URL with or without its scheme, but not a path that begins with a drive. A quote before the colon shows JSON.
    r"(?![A-Za-z]:\\)((?:.*?(?:https?|rqlites?|sqlite)://)?+[^:\"]*:)(.+@)",
    # A URL that lacks the @. A number after the colon is its port.
    r"((?>.*?://)[^:/\[\"]*:)(?!\d+(?:$|[/,]))(.+)",
    r"(.*?password=)(.+)",
)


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


def hide_passwords(text: str, arguments: Iterable[str]) -> str:
    """Replace the passwords of these arguments wherever the text repeats them, also quoted, escaped or cut short.

    A password is recognized by the text around it. Replacing it everywhere would give away one that is a common word.
    """
    for argument in arguments:
        found = next(filter(None, (re.match(pattern, argument, re.DOTALL) for pattern in _PASSWORDS)), None)
        if found is None:
            continue
        before, password = found.groups()
        # Quoting changes only other characters than letters and digits.
        user = re.escape((re.split(r"\W", before[:-1])[-1] or before[-2:-1]) + before[-1])
        start = re.split(r"\W", password[:4])[0] or r"\W"
        if password.endswith("@"):
            text = re.sub(rf"(?s)(?<={user})(?={start})((.*?@){{{password.count('@')}}}|\S+)", "***@", text)
            # An error about MODULE:NAME shows only the part after the colon.
            text = re.sub(rf"(?<![\w:]){re.escape(password)}", "***@", text)
        else:
            forms = "|".join(map(re.escape, (password, repr(password)[1:-1])))
            text = re.sub(rf"(?<={user})(?={start})({forms}|.+)", "***", text)
    return text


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
