"""Decides from a reply or an error whether a request was applied, not applied, or unknown.

HTTP 200 can be a failure, and a write whose reply was lost is usually applied. Only errors that are known to occur
before the request is logged count as *not applied*. Others are *unknown*.
"""

import asyncio
import enum
import errno
import os
import re
import socket
import ssl
from dataclasses import dataclass, field
from typing import Any

import aiohttp

from ...._core import UNUSUAL, decode_reply, result_rows, slot_errors
from ....errors import (
    ConfigError,
    DuplicateMessage,
    MalformedReply,
    RequestTooLarge,
    RqfastError,
    SchemaError,
    StatementError,
    TransactionRefused,
    is_users_statement,
)

# A node returns this error before it forwards anything (rqlite v10.2.7, proxy/proxy.go, `Proxy.Execute`). So unlike the
# errors below, it proves that nothing was applied even if the request may be forwarded.
_NO_LEADER = "leader not found"
_NOT_APPLIED = (
    "not leader",
    "leadership transfer in progress",
    "store not ready",
    "store not open",
    "timed out enqueuing operation",
    "pool get: dial tcp",
)
# These TLS errors mean that the node disconnected in the handshake, as it does on shutdown. They are no sign of a wrong
# configuration, so the request is sent again.
_TLS_CUT = (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError)
REFUSED = "connection refused"
# Error messages quote only the title of a proxy's HTML page, because the rest says no more.
_HTML_TITLE = re.compile(r"<title>([^<]+)</title>", re.IGNORECASE)
_ERRNO = re.compile(r"\[Errno (\d+)\]")
_NO_TLS = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "UNKNOWN_PROTOCOL", "PACKET_LENGTH_TOO_LONG", "RECORD_LAYER_FAILURE")
_SCHEMA = ("no such table", "no such column", "no such index", "no such view", "has no column", "no query solution")
# Errors of a node's disk or memory after the request was logged. Other nodes may have applied it, and this node will
# when it restarts and reads its log.
_NODE_LOCAL_ERRORS = (
    "database or disk is full",
    "disk I/O error",
    "database disk image is malformed",
    "file is not a database",
    "unable to open database file",
    "attempt to write a readonly database",
    "database is locked",
    "out of memory",
    # The errors of a node that is shutting down.
    "sql: database is closed",
    "sql: connection is already closed",
    "driver: bad connection",
)

# A deferred foreign key fails in the commit, which rolls everything back. rqlite reports that as an error of the whole
# request, not of a statement (rqlite v10.2.7, db/db.go, `DB.executeWithConn`).
_REFUSED_BY_COMMIT = "FOREIGN KEY constraint failed"

# The statement that ties a request to the one before it.
FOLLOW = "lane_follow"
# Statements that roll back by setting the lane's number to NULL.
GUARDS = ("guard", "dedup_guard")
# Statements that return rows.
RETURNING = frozenset(
    {
        "claim_heads", "dedup_seqs", "lanes_claim_heads", "operate_outcome", "outcome", "outcome_high", "run_claim",
        "table_outcome", "stored_ack", "stored_claim_any", "stored_claim_indexed", "stored_claim_list",
        "stored_claim_prefix", "lone_claim", "lone_ack_claim", "lone_extend", "trim_turn",
    }
)  # fmt: skip


class ReplyKind(enum.Enum):
    """The outcome of one copy of a request."""

    # The reply has the rows.
    APPLIED = "applied"
    # The lane did not accept the number, so the request was probably applied before.
    NUMBER_REFUSED = "number refused"
    # The request that it follows was not applied by then. A later copy may succeed.
    EARLY = "early"
    # The request used the short statement for a lone call, which does not handle this case and has changed nothing. The
    # next copy needs the full statements.
    UNUSUAL = "unusual"
    # This copy was not applied and never will be.
    NOT_APPLIED = "not applied"
    # This copy may have been applied, or may still be.
    UNKNOWN = "unknown"
    # The request failed with an error for the caller.
    FATAL = "fatal"


@dataclass(slots=True)
class HttpReply:
    """A complete HTTP reply.

    `by_rqlite` is False if a load balancer or another server sent it. Its body took `seconds` to arrive.
    """

    status: int
    location: str
    body: bytes
    node: str
    by_rqlite: bool
    seconds: float = 0.0


@dataclass(slots=True)
class SendResult:
    """The result of one copy of a request.

    `rows` has the rows of each statement, `text` the server's message, `leader` the target of a redirect.
    `unreachable` means that the connection failed or another server answered. `error` is set if it is fatal. If
    `was_repeated`, a second copy was sent, and this is the result of only one.
    """

    kind: ReplyKind
    text: str = ""
    rows: list[list[Any] | None] = field(default_factory=list)
    leader: str = ""
    unreachable: bool = False
    error: RqfastError | None = None
    was_repeated: bool = False
    # All that the server said about each statement.
    results: list[Any] = field(default_factory=list)
    # The status was 413.
    is_too_large: bool = False
    # The other statements may have been committed despite the error.
    is_partial: bool = False
    # The names of the statements of this copy.
    names: list[str] = field(default_factory=list)


def classify_reply(reply: HttpReply, statements: list[str], lane_table: str, forwards: bool = False) -> SendResult:
    """Classify a reply to a request whose statements have these names. With `forwards`, nodes may forward it."""
    if reply.status == 200:
        return _of_body(reply, statements, lane_table, forwards)
    text = reply.body[:500].decode("utf-8", "replace").strip()
    if title := _HTML_TITLE.search(text):
        text = title[1].removeprefix(f"{reply.status} ")
    if reply.status in (301, 302, 307, 308):
        return SendResult(ReplyKind.NOT_APPLIED, "not the leader", leader=reply.location)
    if reply.status == 401:
        said = f"{reply.status} {text}".strip()
        return _fatal(
            ConfigError(
                f"{reply.node} refused the credentials ({said}): give user and password in the URL or auth=, "
                "with the rights execute, query and status"
            )
        )
    if reply.status == 413:
        return SendResult(ReplyKind.UNKNOWN, f"{reply.status} {text}", is_too_large=True)
    plain = tls_required_error(reply.body, reply.node) if reply.status == 400 else None
    if plain is not None:
        return _fatal(plain)
    # A 4xx status is final only if it comes from rqlite. A load balancer may send one although the node has applied the
    # request.
    if reply.by_rqlite and (400 <= reply.status < 500 or "SQL rewrite: panic" in text):
        return _fatal(StatementError(f"{reply.node} refused the request: {reply.status} {text}", text))
    if _was_not_logged(text, forwards):
        return SendResult(ReplyKind.NOT_APPLIED, text)
    return SendResult(ReplyKind.UNKNOWN, f"{reply.status} {text}")


def _was_not_logged(text: str, forwards: bool) -> bool:
    """Return whether an error proves that a request is not in the log.

    Since rqlite v10, a follower forwards a write again if its connection to the leader breaks (rqlite#2585). It reports
    only the second answer, although the leader may have committed the first copy. See rqlite v10.2.7,
    cluster/client.go, `Client.retry`.
    """
    return _NO_LEADER in text or (not forwards and any(known in text for known in _NOT_APPLIED))


def _of_body(reply: HttpReply, statements: list[str], lane_table: str, forwards: bool) -> SendResult:
    try:
        results, error = decode_reply(reply.body)
        if error is not None and error.endswith(_REFUSED_BY_COMMIT):
            return _fatal(StatementError(f"{reply.node}: {error} (commit); nothing was applied", error, "commit"))
        if error is not None:
            kind = ReplyKind.NOT_APPLIED if _was_not_logged(error, forwards) else ReplyKind.UNKNOWN
            return SendResult(kind, error)
        errors = slot_errors(results)
        if errors:
            return _of_slots(errors, reply.node, statements, lane_table)
        return SendResult(ReplyKind.APPLIED, rows=result_rows(results), results=results)
    except MalformedReply as garbled:
        return SendResult(ReplyKind.UNKNOWN, str(garbled))


def _of_slots(errors: list[tuple[int, str]], node: str, statements: list[str], lane_table: str) -> SendResult:
    position, text = errors[0]
    refusal = text == f"NOT NULL constraint failed: {lane_table}.n"
    name = statements[position] if position < len(statements) else f"statement {position}"
    if refusal and (position == 0 or name == "stored_publish"):
        return SendResult(ReplyKind.NUMBER_REFUSED, text)
    if name == FOLLOW and text == f"NOT NULL constraint failed: {lane_table}.at":
        return SendResult(ReplyKind.EARLY, text)
    # The statement of a lone call writes to a view, which someone may have dropped. Fall back to the full statements.
    # If a real table is missing too, they report it.
    if len(statements) == 1 and name.startswith("lone_") and (text == UNUSUAL or text.startswith("no such table")):
        return SendResult(ReplyKind.UNUSUAL, text)
    if text.startswith(_NODE_LOCAL_ERRORS):
        return SendResult(ReplyKind.UNKNOWN, text)
    if refusal and name in GUARDS:
        return _fatal(DuplicateMessage() if name == "dedup_guard" else TransactionRefused())
    # A statement that fails rolls back the request. But if it has a RETURNING, rqlite before v9.4.2 commits the other
    # statements (rqlite v8.43.4, db/db.go, `DB.executeStmtWithConn`). The error must then not claim that nothing was
    # applied.
    is_partial = name in RETURNING and len(statements) > 1
    became = "the call may have taken effect in part" if is_partial else "nothing was applied"
    if any(known in text for known in _SCHEMA) and not is_users_statement(name):
        return _fatal(
            SchemaError(
                f"{node}: {text} ({name}): the queue's tables were dropped or changed while this client used them; "
                f"{became}; run `rqfast schema check`"
            ),
            is_partial,
        )
    return _fatal(StatementError(f"{node}: {text} ({name}); {became}", text, name), is_partial)


def too_large(node: str, size: int) -> RequestTooLarge:
    """Return the error for a request that was refused with 413 and cannot be split."""
    return RequestTooLarge(
        f"{node} refused a request of {size:,} bytes as too large (HTTP 413); nothing was applied. Publish a smaller "
        "message or transaction, or raise the limit of the proxy, such as client_max_body_size of nginx"
    )


def describe_error(error: BaseException) -> str:
    """Return why no reply came. For a failed connection, this is the system's reason without aiohttp's text."""
    if isinstance(error, aiohttp.ClientConnectorError) and not isinstance(error, aiohttp.ClientSSLError):
        cause = error.os_error
        if isinstance(cause, ConnectionRefusedError):
            return REFUSED
        # If a name has several addresses, asyncio joins their errors into the text of one OSError without an errno
        # (CPython 3.11, Lib/asyncio/base_events.py, `BaseEventLoop.create_connection`).
        numbers = {cause.errno} if cause.errno else {int(n) for n in _ERRNO.findall(str(cause))}
        number = numbers.pop() if len(numbers) == 1 else None
        if number is not None and number in errno.errorcode and not isinstance(cause, socket.gaierror):
            return REFUSED if number == errno.ECONNREFUSED else os.strerror(number).lower()
        return f"no connection: {cause.strerror or cause}"
    return f"{type(error).__name__}: {error}".rstrip(": ")


def classify_exception(error: BaseException, node: str, is_written: bool = True) -> SendResult:
    """Classify a request that got no reply."""
    text = describe_error(error)
    refused = tls_error(error, node)
    if refused is not None:
        return _fatal(refused)
    if isinstance(error, aiohttp.ClientConnectorError | aiohttp.ConnectionTimeoutError):
        return SendResult(ReplyKind.NOT_APPLIED, text, unreachable=True)
    if isinstance(error, aiohttp.InvalidURL):
        return _fatal(ConfigError(f"{node} is not a valid URL"))
    if isinstance(error, aiohttp.ClientError | asyncio.TimeoutError | OSError):
        return SendResult(ReplyKind.UNKNOWN if is_written else ReplyKind.NOT_APPLIED, text)
    raise error


def tls_error(error: BaseException, node: str) -> ConfigError | None:
    """Return the error if node and client cannot agree on TLS, else None. Nothing was applied then."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError | ssl.SSLCertVerificationError):
        return ConfigError(
            f"{node}: cannot verify its certificate ({error}); pass ssl= with the right authority "
            "(ssl.create_default_context(cafile=..))"
        )
    cause = error.__cause__ if isinstance(error.__cause__, ssl.SSLError) else error
    if not isinstance(cause, ssl.SSLError) or isinstance(cause, _TLS_CUT):
        return None
    reason = str(getattr(cause, "reason", ""))
    if "ALERT" in reason and ("CERT" in reason or "UNKNOWN_CA" in reason):
        return ConfigError(
            f"{node} requires a valid client certificate ({reason}); pass ssl= with one "
            "(context.load_cert_chain(certificate, key))"
        )
    # These reasons show a server without TLS only while connecting. On an open connection, they may come after the
    # server has read the request, which may then be applied.
    if reason in _NO_TLS and isinstance(error, aiohttp.ClientConnectorError):
        return ConfigError(f"{node} does not use TLS ({reason}), but the URL says https")
    if isinstance(error, aiohttp.ClientSSLError):
        return ConfigError(f"{node}: cannot open a TLS connection ({error}); check the TLS versions in ssl=")
    return None


def tls_required_error(body: bytes, node: str) -> ConfigError | None:
    """Return the error if a TLS port refused a plain HTTP request, else None."""
    if b"HTTP request to an HTTPS server" not in body[:200]:
        return None
    return ConfigError(f"{node} uses TLS, but the URL says http; use https:// or rqlites://")


def _fatal(error: RqfastError, is_partial: bool = False) -> SendResult:
    return SendResult(ReplyKind.FATAL, str(error), error=error, is_partial=is_partial)
