"""All errors that rqfast raises. They can be pickled."""

from array import array
from functools import cached_property
from typing import Any, Protocol

__all__ = [
    "Closed", "ConfigError", "InvalidMessage", "LeaseLost", "OutOfOrder", "OutcomeUnknown", "PublishIncomplete",
    "RqfastError", "SchemaError", "StatementError", "Unavailable",
]  # fmt: skip


# How the names of statements begin that publish into another queue.
OTHER_QUEUE = "publish to "


def _unpickle(kind: type[Exception], args: tuple[Any, ...], state: dict[str, Any]) -> Exception:
    error = kind.__new__(kind, *args)
    error.args = args
    error.__dict__.update(state)
    if "__cause__" in state:
        error.__cause__ = error.__dict__.pop("__cause__")
    return error


class RqfastError(Exception):
    """The base class of all errors of rqfast."""

    def __reduce__(self) -> tuple[Any, ...]:
        # Programs decide by the cause whether to try again. Errors of other libraries may not be picklable.
        cause = {"__cause__": self.__cause__} if isinstance(self.__cause__, RqfastError) else {}
        return _unpickle, (type(self), self.args, self.__dict__ | cause)


class LeaseLost(RqfastError):
    """A settlement was refused because the lease has ended. Nothing was changed for its message.

    Its group or its row was claimed again, an operator released it, or the message was already settled.

    Attributes:
        seq: id of the message (int), or of the row in a user table (int or str).
        group_id: group of the message (str).
        table: name of the user table (str), or None.
    """

    def __init__(self, seq: int | str, group_id: str, doing: str = "settle", table: str | None = None) -> None:
        what = f"message {seq}" if table is None else f"row {seq!r} of table {table},"
        super().__init__(
            f"cannot {doing} {what} of group {group_id!r}: the lease was lost, because its group was claimed "
            "again, an operator released it, or it was already settled; nothing was changed for it, so discard "
            "this result"
        )
        self.seq = seq
        self.group_id = group_id
        self.table = table


class OutOfOrder(RqfastError):
    """An acknowledgement skipped a message of its run. Nothing was changed, and the lease is still valid.

    Acknowledge or dead-letter the earlier messages of the run first.

    Attributes:
        seq: id of the message (int).
        group_id: group of the message (str).
    """

    def __init__(self, seq: int, group_id: str) -> None:
        super().__init__(
            f"cannot ack message {seq} of group {group_id!r} yet: an earlier message of the same run is not settled; "
            "nothing was changed, and the lease is still valid"
        )
        self.seq = seq
        self.group_id = group_id


class TransactionRefused(RqfastError):
    """A transaction was refused because a lease in it was lost. Internal: callers get `LeaseLost`.

    Attributes:
        lost: the positions of the lost acks. None means all. Empty means that acks of a run were out of order.
    """

    def __init__(self, lost: set[int] | None = None) -> None:
        super().__init__("a lease was lost")
        self.lost = lost


class DuplicateMessage(RqfastError):
    """A message with user statements was refused because its `dedup_id` was used before. Internal.

    Attributes:
        seqs: for each known `dedup_id`, the id of its first message, which the caller gets.
    """

    def __init__(self, seqs: dict[str, int] | None = None) -> None:
        super().__init__("published before")
        self.seqs = seqs or {}


class Unavailable(RqfastError, ConnectionError):
    """The database could not be reached in time, and nothing was applied. You can repeat the call.

    Attributes:
        nodes: the addresses that were tried (tuple of str, without credentials).
    """

    def __init__(self, message: str, nodes: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.nodes = nodes


class OutcomeUnknown(RqfastError, TimeoutError):
    """The call may have taken effect, but its result was lost.

    If you publish again with the same `dedup_id`, there is one message in any case. A claimed message returns to the
    queue when its lease ends. This is not a subclass of `Unavailable`, so that a simple retry loop does not publish
    twice.
    """


class StatementError(RqfastError, RuntimeError):
    """The database refused a statement.

    Attributes:
        text: the error text of the database (str).
        statement: name of the statement, such as `with_statements[0]` (str).
    """

    def __init__(self, message: str, text: str = "", statement: str = "") -> None:
        if statement.startswith(OTHER_QUEUE) and "no such table" in text:
            message += "; this queue does not exist yet, so open it once to create it"
        elif statement.startswith(OTHER_QUEUE) and "rqfast_schema.version" in text:
            message += "; this queue needs `rqfast schema upgrade` first"
        super().__init__(message)
        self.text = text
        self.statement = statement

    @property
    def is_users(self) -> bool:
        """Whether a statement of the user failed, or a constraint that the commit checks."""
        return self.statement == "commit" or is_users_statement(self.statement)


def is_users_statement(name: str) -> bool:
    """Return whether a statement with this name came from the caller, and not from the queue."""
    return name.startswith(("with_statements", "publish_to", OTHER_QUEUE))


class DiskError(Unavailable, StatementError):
    """The disk of a SQLite file is full or failed, and nothing was applied. Internal.

    Callers catch it as `StatementError`. It is also `Unavailable`, because the same call works once the disk does.

    Attributes:
        is_full: a smaller transaction may fit.
        is_refusal: rqfast refused new messages, to keep the room that finishing the others needs.
    """

    is_full: bool = False
    is_refusal: bool = False

    def __init__(self, message: str, text: str = "", statement: str = "") -> None:
        super().__init__(message)
        self.text = text
        self.statement = statement


class Locked(Unavailable):
    """The file is locked. Internal: calls that have time left are sent again, and the others raise `Unavailable`.

    Attributes:
        since: the monotonic time since which no batch got the lock.
    """

    def __init__(self, message: str, since: float) -> None:
        super().__init__(message)
        self.since: float = since


class Undecided(OutcomeUnknown):
    """A hub did not answer, and the file is locked. Internal: sending the batch again finds out what happened."""


class SchemaError(RqfastError):
    """The tables of the queue are missing, incomplete, or of an unknown version."""


class QueueMissing(SchemaError):
    """The queue or its file does not exist. Internal: callers catch it as `SchemaError`."""


class NotTakenOver(QueueMissing):
    """The tables of harel exist, but rqfast has not taken them over yet. Internal, like its base."""


_MAX_LISTED = 5_000_000


class _PackedSeqs(Protocol):
    def __len__(self) -> int: ...
    def to_array(self) -> array[int]: ...


class PublishIncomplete(RqfastError):
    """`publish_many` stopped half-way. `__cause__` says why.

    Attributes:
        seqs: ids of the messages that this call certainly published, in order (array of 'q').
        index: position of the first item that was not certainly published (int). With `resume=`, it counts the
            skipped items too.
        unknown: how many items from this position on may have been published (int).
    """

    def __init__(self, message: str, seqs: array[int] | _PackedSeqs, index: int, unknown: int) -> None:
        super().__init__(message)
        if not hasattr(seqs, "to_array"):
            self.seqs = seqs
        elif len(seqs) <= _MAX_LISTED:
            self.seqs = seqs.to_array()
        else:
            self._packed = seqs
        self.index = index
        self.unknown = unknown

    @cached_property
    def seqs(self) -> array[int]:
        """The ids. After days of an endless source they need gigabytes, so that many are listed only on request."""
        return self._packed.to_array()

    @property
    def _count(self) -> int:
        return len(getattr(self, "_packed", None) or self.seqs)

    def __reduce__(self) -> tuple[Any, ...]:
        unpickle, (kind, args, state) = super().__reduce__()
        state.pop("_packed", None)
        return unpickle, (kind, args, state | {"seqs": self.seqs})


class Closed(RqfastError):
    """The transport was closed."""


class WrongLoop(RqfastError, RuntimeError):
    """An async transport was called outside its event loop. Internal: callers catch one of its bases."""


class ConfigError(RqfastError, ValueError):
    """An option or URL is wrong."""


class ZstdMissing(ConfigError):
    """This process can neither compress nor unpack events. Internal: callers catch `ConfigError`."""


class InvalidMessage(RqfastError, ValueError):
    """An argument has a wrong value. Nothing was sent.

    Attributes:
        argument: name of the argument (str).
        item: position of the item in `publish_many`, or None.
    """

    def __init__(self, message: str, argument: str = "", item: int | None = None) -> None:
        super().__init__(message)
        self.argument = argument
        self.item = item


class RequestTooLarge(InvalidMessage, StatementError):
    """A server or proxy refused a request because of its size, and it cannot be split. Internal."""

    def __init__(self, message: str) -> None:
        RqfastError.__init__(self, message)
        self.argument, self.item, self.text, self.statement = "event", None, message, ""


class MalformedReply(RqfastError):
    """The database sent an invalid reply. Internal: it counts as no reply."""


class NoResults(MalformedReply):
    """The lane's row has the number of a request, but no results. Internal: an empty request leaves such a row."""


for _name in __all__:
    globals()[_name].__module__ = "rqfast"
del _name
