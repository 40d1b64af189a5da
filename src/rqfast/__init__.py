"""A message queue with one order for each group, on an rqlite cluster or in a SQLite file.

A worker calls your function for each message. You can also claim and ack yourself:

>>> import rqfast
>>> worker = rqfast.Worker("queue.db")  # or "http://node1:4001,node2:4001,node3:4001"
>>> @worker.subscriber(prefix="customer-", max_attempts=5, dead_letter=True, backoff=30)
... async def ship(order, ctx):
...     print(ctx.group, order)
>>> worker.run()

>>> with rqfast.connect("queue.db") as queue:
...     queue.publish("customer-7", {"total": 3})
...     lease = queue.claim()
...     queue.ack(lease)

Public names. Each has its own help, such as help(rqfast.Transport):

    connect, connect_async                      open a queue by its URL
    Transport, AsyncTransport                   what an open queue can do: publish, claim, settle, operate
    RqliteTransport, AsyncRqliteTransport,
    SqliteTransport, AsyncSqliteTransport       the classes that `connect` chooses from
    CallFuture                                  what the methods of an AsyncTransport return
    CoroutineTransport                          an AsyncTransport whose methods are `async def` functions
    Message, Lease                              a message to publish, a claimed one
    StoredMessage, FoundMessage, DeadLetter, Step, WorkerInfo, Limit,
    GroupInfo, ScheduleInfo, ImportInfo, Stats  what operators see
    Worker, Subscription, Context               run handlers, which get the message's Context
    Ack, Retry, RetryAfter, Drop, Dead          the outcomes that a handler can return (Outcome)
    Exponential, Counts, Database               back-off, message counts, SQL in start-up hooks
    Hooks, Event, Sending                       hooks for metrics and traces
    Inbox, Address, Column                      your own table as a message source. Roles of its columns:
                                                Id, Group, Priority, RetryAt, Attempt, LockedUntil, Token, Payload,
                                                Header, Headers, ProcessedAt
    RqfastError                                 the base of all errors: LeaseLost, OutOfOrder, Unavailable,
                                                OutcomeUnknown, StatementError, SchemaError, PublishIncomplete,
                                                InvalidMessage, ConfigError, Closed

Also: rqfast.testing for tests of handlers, rqfast.observe for metrics and traces, rqfast.web for the page in the
browser, rqfast.adapters and rqfast.worker.lifespan for other frameworks, rqfast.devserver for tests over HTTP.
Everything else is internal.
"""

__version__ = "0.5.0"

import importlib
from typing import TYPE_CHECKING

from ._core import Lease
from .call_future import CallFuture
from .errors import (
    Closed,
    ConfigError,
    InvalidMessage,
    LeaseLost,
    OutcomeUnknown,
    OutOfOrder,
    PublishIncomplete,
    RqfastError,
    SchemaError,
    StatementError,
    Unavailable,
)
from .hooks import Event, Hooks, Sending
from .inbox.columns import (
    Attempt,
    Column,
    Group,
    Header,
    Headers,
    Id,
    LockedUntil,
    Payload,
    Priority,
    ProcessedAt,
    RetryAt,
    Token,
)
from .inbox.table import Address, Inbox
from .messages import (
    DeadLetter,
    FoundMessage,
    GroupInfo,
    ImportInfo,
    Limit,
    Message,
    ScheduleInfo,
    Stats,
    Step,
    StoredMessage,
    WorkerInfo,
)
from .transport.aio import AsyncTransport
from .transport.connect import connect, connect_async
from .transport.coroutines import CoroutineTransport
from .transport.rqlite import AsyncRqliteTransport, RqliteTransport
from .transport.sqlite import AsyncSqliteTransport, SqliteTransport
from .transport.sync import Transport
from .transport.user_sql import Database

if TYPE_CHECKING:
    from .worker.backoff import Exponential
    from .worker.context import Context
    from .worker.outcomes import Ack, Counts, Dead, Drop, Outcome, Retry, RetryAfter
    from .worker.subscription import Subscription
    from .worker.worker import Worker
else:
    # These are imported at their first use, so that a program that only publishes starts sooner.
    _IN_WORKER = {"Exponential": "backoff", "Context": "context", "Subscription": "subscription", "Worker": "worker"}
    _IN_WORKER |= dict.fromkeys(("Ack", "Counts", "Dead", "Drop", "Outcome", "Retry", "RetryAfter"), "outcomes")

    def __getattr__(name: str) -> object:
        if name != "worker" and name not in _IN_WORKER:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        for public, module in _IN_WORKER.items():
            globals()[public] = getattr(importlib.import_module(f".worker.{module}", __name__), public)
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *_IN_WORKER})


__all__ = [
    "Ack", "Address", "AsyncRqliteTransport", "AsyncSqliteTransport", "AsyncTransport", "Attempt", "CallFuture",
    "Closed", "Column", "ConfigError", "Context", "CoroutineTransport", "Counts", "Database", "Dead", "DeadLetter",
    "Drop", "Event", "Exponential", "FoundMessage", "Group", "GroupInfo", "Header", "Headers", "Hooks", "Id",
    "ImportInfo", "Inbox", "InvalidMessage", "Lease", "LeaseLost", "Limit", "LockedUntil", "Message", "OutOfOrder",
    "Outcome",
    "OutcomeUnknown", "Payload", "Priority", "ProcessedAt", "PublishIncomplete", "Retry", "RetryAfter", "RetryAt",
    "RqfastError", "RqliteTransport", "ScheduleInfo", "SchemaError", "Sending", "SqliteTransport", "StatementError",
    "Stats", "Step", "StoredMessage", "Subscription", "Token", "Transport", "Unavailable", "Worker", "WorkerInfo",
    "connect", "connect_async",
]  # fmt: skip
