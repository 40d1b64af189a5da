"""Parse the URL or path of a database. No error shows a password."""

from __future__ import annotations

import os
import re
import ssl as ssl_module
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from ..errors import ConfigError
from ..texts.redaction import RedactedStr, hidden_auth

URL_VARIABLE = "RQFAST_URL"
QUEUE_VARIABLE = "RQFAST_QUEUE"
DISCOVER_VARIABLE = "RQFAST_DISCOVER"
TRIM_LOG_VARIABLE = "RQFAST_TRIM_LOG"
RQLITE_SCHEMES = ("http", "https", "rqlite", "rqlites")

# Addresses without a scheme. SQLite would create a file with that name.
_ADDRESS = re.compile(r"[\w.\-\[\]:]+:\d{1,5}(,[\w.\-\[\]:]+:\d{1,5})*")
# A password inside one part of a path.
_PASSWORD = re.compile(r":[^/\\@]+@")
# Spaces, line ends, byte order marks and spaces without a width come from env files and from copying.
_BLANK = " \t\r\n\v\f\xa0\ufeff\u200b"
_QUOTES = ('""', "''", "``", "\u201c\u201d", "\u2018\u2019")
_VARIABLE = r"\$[{(]|(?<![a-z0-9])\$[a-z_]|\$(?-i:[A-Z_]{2})|%[a-z_]\w{2,}%|%\(\w+\)s|\{\{|\{\w*\}|<[\w -]+>"
_UNEXPANDED = "contains a variable or placeholder that was not replaced; put its value there"
_HOST = r"(localhost|\d+(\.\d+){3}|\[[\da-f:]+\]|[\w.\-\[\]:]*: ?\d+)"
# Mistakes that would become the name of a new file, each with its cause. No cause repeats the text, which may hold a
# secret. These are searched for in the whole text.
_WRONG_URLS = (
    (
        rf"^(//)?{_HOST}($|[/,;?#\s])|^[\w.\-, ]+:\d+/?$",
        "is an address without a scheme; use http://host:port,host:port",
    ),
    (r"^(https?|rqlites?|sqlite3?|file)(:|;?//)", "has a mistyped scheme; use http://host:port or sqlite:///name.db"),
    (r"^(export )?\w*url ?=", "begins with the name of a setting; pass only its value"),
    (r"^(:memory:?|memory:)$", "is a mistyped :memory:"),
    (r"^(none|null|nil|undefined)$", "is the text of a missing value; check the setting that it comes from"),
    (r"^~[^/\\]*[/\\]", "begins with the home folder of an unknown user; write the whole path"),
    (r"/$", "ends with a slash; name a file, or use http://host:port for a server"),
)
# These are searched for in the parts of the path that do not exist yet.
_WRONG_NAMES = (
    (_VARIABLE, _UNEXPANDED),
    (r"[?;&]\w+=|\.(db|sqlite3?)\?", "has options after the file name; pass them to connect(), such as busy_timeout="),
    (r"[\x00-\x1f\x7f]", "contains a line break or another control character; remove it"),
    (r"^[\"'`\u2018-\u201d]|[\"'`\u2018-\u201d,;]$", "has a stray quote or separator; remove it"),
    (r"\s#\s|\.\w+\s+#", "ends with a comment; put the comment on a line of its own"),
)


@dataclass(frozen=True)
class DatabaseUrl:
    """The place of a database: an rqlite cluster or a SQLite file.

    Attributes:
        url: the text for `connect`. It may contain a password.
    """

    url: str = field(repr=False)
    is_rqlite: bool

    def short_waits(
        self, leader: int, *, timeout: float | None = None, busy_timeout: float | None = None
    ) -> dict[str, Any]:
        """Return the options of `connect` that limit waiting. All values are seconds, and None keeps the default.

        Args:
            leader: how long opening waits for the leader of a cluster.
            timeout: limits each call to a cluster.
            busy_timeout: how long a call waits for the lock of a file.
        """
        options = {"connect_retries": leader, "timeout": timeout} if self.is_rqlite else {"busy_timeout": busy_timeout}
        return {name: value for name, value in options.items() if value is not None}


def parse_database_url(url: str | os.PathLike[str] | None) -> DatabaseUrl:
    """Return the database that a URL or path names. The default is RQFAST_URL.

    Raises:
        ConfigError: there is no URL.
    """
    if url is None:
        url = os.environ.get(URL_VARIABLE)
        if not url:
            raise ConfigError(f"no database given: pass a URL or set {URL_VARIABLE}")
    if isinstance(url, os.PathLike):
        url = os.fspath(url)
    if not isinstance(url, str):
        raise ConfigError(f"the URL must be a str, got {type(url).__name__}")
    url = _trim(url)
    return DatabaseUrl(url, url.partition("://")[0].lower() in RQLITE_SCHEMES and "://" in url)


def _trim(url: str) -> str:
    """Remove blanks and pairs of quotes around a URL or path, unless they are part of the name of an existing file."""
    while True:
        inner = url[1:-1] if len(url) > 1 and url[0] + url[-1] in _QUOTES else url.strip(_BLANK)
        if inner == url or _is_file(url.removeprefix("sqlite:///")):
            return RedactedStr(str.__str__(url))
        url = inner


def _is_file(path: str) -> bool:
    # Path ignores a slash at the end. Its own is_file raises errors that repeat the name.
    return os.path.isfile(Path(path))


def is_on(variable: str) -> bool:
    """Return False if an environment variable turns its option off. Raise ConfigError if it is neither on nor off."""
    value = os.environ.get(variable, "").strip(_BLANK).lower()
    if value in ("", "1", "true", "yes", "on"):
        return True
    if value in ("0", "false", "no", "off"):
        return False
    raise ConfigError(f"{variable} must be 0 or 1, got {value!r}")


def parse_nodes(
    url: Any, auth: Any = None, ssl: Any = None, discover: Any = True
) -> tuple[list[str], tuple[str, str] | None]:
    """Return the addresses in the URL of an rqlite cluster, and the credentials in `auth` or in the URL.

    Raises:
        ConfigError: the URL or an option is wrong.
    """
    if not isinstance(url, str):
        raise ConfigError(
            f"the URL must be a str, got {type(url).__name__}; pass a URL instead of a client object: from_url(url)"
        )
    try:
        seeds, found = parse_url(url)
    except ValueError as error:
        # Its frames hold parts of the URL, and some tools show them even with `from None`.
        error.__traceback__ = None
        raise ConfigError(f"cannot use this URL: {error}") from None
    if auth is not None and not (
        isinstance(auth, tuple) and len(auth) == 2 and all(isinstance(part, str) for part in auth)
    ):
        raise ConfigError("auth= must be a tuple (user, password) of two str")
    credentials: tuple[str, str] | None = found if auth is None else hidden_auth(auth)
    _check_auth(credentials)
    if ssl is not None and not isinstance(ssl, ssl_module.SSLContext):
        raise ConfigError(f"ssl= must be an ssl.SSLContext, got {type(ssl).__name__}")
    if ssl is not None and seeds[0].startswith("http:"):
        raise ConfigError("ssl= needs a URL with https:// or rqlites://; http:// would send everything without TLS")
    if not isinstance(discover, bool):
        raise ConfigError(f"discover= must be True or False, got {discover!r}")
    return seeds, credentials


def _check_auth(auth: tuple[str, str] | None) -> None:
    """Raise an error if Basic authentication cannot send these credentials. It shows neither of them."""
    if auth is None:
        return
    if ":" in auth[0]:
        raise ConfigError("the user name contains a colon, but Basic authentication ends the name at the first colon")
    for part in auth:
        if any("\ud800" <= letter <= "\udfff" for letter in part):
            raise ConfigError("user or password contains a lone surrogate, which cannot be sent")


def parse_url(url: str) -> tuple[list[str], tuple[str, str] | None]:
    """Split `http(s)://user:password@host:port,host:port` (or rqlite(s)://) into addresses and credentials.

    Raises ValueError with a text that shows no password.
    """
    scheme, separator, rest = _trim(url).partition("://")
    scheme = {"rqlite": "http", "rqlites": "https"}.get(scheme.lower(), scheme.lower())
    if not separator or scheme not in ("http", "https"):
        raise ValueError("the URL must begin with http://, https://, rqlite:// or rqlites://")
    userinfo, at, hosts = rest.rpartition("@")
    if re.search(_VARIABLE, hosts, re.IGNORECASE):
        raise ValueError(f"it {_UNEXPANDED}")
    hosts, _, path = hosts.partition("/")
    if path or "?" in hosts or "#" in hosts:
        raise ValueError(f"the URL must end after host and port; several nodes are {scheme}://node1:4001,node2:4001")
    seeds = [_host(scheme, host) for host in hosts.split(",")]
    auth = None
    if at:
        user, _, password = userinfo.partition(":")
        auth = hidden_auth((unquote(user), unquote(password)))
    return list(dict.fromkeys(seeds)), auth


def _host(scheme: str, host: str) -> str:
    name, port = _name_and_port(scheme, host.strip())
    if not name:
        raise ValueError("a host has no name or no valid port; if the URL has a user and password, put an @ after them")
    if ":" in name:
        name = f"[{name}]"
    return f"{scheme}://{name}:{port or 4001}"


def _name_and_port(scheme: str, host: str) -> tuple[str, int | None]:
    """Return an empty name if there is none. Errors of urllib are not passed on, as they may show a password."""
    try:
        parts = urlsplit(f"{scheme}://{host}")
        name, port = parts.hostname or "", parts.port
    except ValueError:
        return "", None
    return ("", None) if any(c.isspace() or c in "\"';" for c in host) else (name, port)


def sqlite_path(path: Any) -> str:
    """Return the path of a database file, given a path or a `sqlite://` URL. ":memory:" means memory.

    Raises:
        ConfigError: it is neither.
    """
    if isinstance(path, os.PathLike):
        path = os.fspath(path)
    if not isinstance(path, str):
        raise ConfigError(f"the path of a SQLite file must be a str or a path, got {type(path).__name__}")
    path = _trim(path)
    if not path or "\0" in path:
        raise ConfigError("the path of a SQLite file must not be empty or contain a NUL character")
    try:
        os.fsencode(path)
    except UnicodeEncodeError as error:
        raise ConfigError("the path contains a character that is not possible in a file name") from error
    if not path.startswith("sqlite:///") and _has_password(path):
        raise ConfigError("this looks like the URL of a server; it must begin with a scheme: http://user:password@host")
    if path.startswith("sqlite://"):
        rest = path.removeprefix("sqlite://")
        if rest == ":memory:":
            return ":memory:"
        if not rest.startswith("/") or rest == "/":
            raise ConfigError(
                f"wrong SQLite URL {str(path)!r}; "
                "use sqlite:///relative.db, sqlite:////absolute.db or sqlite:///:memory:"
            )
        path = RedactedStr(rest[1:])
    else:
        _reject_non_path(path)
    return ":memory:" if path == ":memory:" else _absolute_path(path)


def _absolute_path(path: str) -> str:
    if not _is_file(path):
        path = RedactedStr(os.path.expanduser(path))
        if cause := _find_mistake(path):
            raise ConfigError(f"the URL of the database {cause}. To use a file with this name, create it empty first")
    if os.name == "nt" and any(letter in ':<>"|?*' for letter in Path(path).name):
        # With a colon, SQLite would hide the queue in a stream of another file.
        raise ConfigError('the name of the database contains one of : < > " | ? *, which Windows does not allow')
    return str(Path(path).absolute())


def _find_mistake(text: str) -> str | None:
    """Return why this is probably not meant as the name of a new file. Folders that exist may have any name."""
    path = Path(text)
    names = [part.name for part in (path, *path.parents) if not os.path.exists(part)]
    is_in_folder = bool(path.parent.name) and os.path.isdir(path.parent) and not text.endswith("/")
    for mistakes, texts in ((_WRONG_URLS, [] if is_in_folder else [text]), (_WRONG_NAMES, names)):
        for pattern, cause in mistakes:
            if any(re.search(pattern, one, re.IGNORECASE) for one in texts):
                return cause
    return None


def _has_password(path: str) -> bool:
    """Return True if this looks like `user:password@host`, which must become neither a file name nor part of an error.

    A password may have slashes in it. So does a path with a colon and an @ in different parts, which therefore has to
    begin with the root or a dot. On Windows, `u:/` is a root only if that drive exists.
    """
    has_root = Path(path).is_absolute() and not path.startswith("//")
    is_path = path.startswith(".") or (has_root and (path[1:2] != ":" or os.path.isdir(path[:3])))
    return _PASSWORD.search(path) is not None or (not is_path and ":" in path.rpartition("@")[0])


def _reject_non_path(path: str) -> None:
    """Raise ConfigError if SQLite would create a file by mistake."""
    if path.startswith("sqlite:"):
        raise ConfigError(
            f"wrong SQLite URL {str(path)!r}; use sqlite:///relative.db, sqlite:////absolute.db or a path"
        )
    if _ADDRESS.fullmatch(path) or path.startswith(("http:", "https:", "rqlite:", "rqlites:", "file:")):
        # What follows a scheme may be a password.
        shown = path if _ADDRESS.fullmatch(path) else f"{path.partition(':')[0]}:.."
        raise ConfigError(
            f"{shown} is an address, not the path of a SQLite file; use http://host:port for a server, or ./name for a "
            "file with this name"
        )
    if "://" in path:
        if not re.match(r"[\w+.-]*://", path):
            raise ConfigError("the URL has a stray quote or other text before its scheme; begin it with the scheme")
        raise ConfigError(f"unsupported URL scheme {path.partition('://')[0]}://; use http://, https:// or a file")
