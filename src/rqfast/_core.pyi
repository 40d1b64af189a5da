from array import array
from asyncio import AbstractEventLoop, Future
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import tzinfo
from types import GenericAlias
from typing import Any, ClassVar, Final, Generic, TypeVar, final

from typing_extensions import disjoint_base

from .call_future import CallFuture

_T = TypeVar("_T")
_T_co = TypeVar("_T_co", covariant=True)
_R = TypeVar("_R", default=Any)

ACK: Final[int]
NACK: Final[int]
PARK: Final[int]
DEFER: Final[int]
EXTEND: Final[int]
DEAD: Final[int]
UNCLAIM: Final[int]
MAX_CLAIM_SETS: Final[int]
MAX_CACHED_GROUPS: int
MAX_RUNS: Final[int]
AHEAD_BYTES: Final[int]
RUN_BYTES: Final[int]
MAX_LARGE: Final[int]
STATEMENTS: Final[tuple[str, ...]]
FIELDS: Final[tuple[str, ...]]

MAX_EVENT_SIZE: Final[int]
UNUSUAL: str
CONSTANTS: Final[dict[str, int | str]]
ROWS: Final[dict[str, tuple[str, ...]]]
PARAMETERS: Final[dict[str, tuple[str, ...]]]

@final
class JsonText:
    def __new__(cls, data: bytes) -> JsonText: ...
    @property
    def data(self) -> bytes: ...

class DateOutOfRange: ...

def set_default_clock(clock: Callable[[], float]) -> None: ...
def worker_of_token(token: str) -> str: ...
def check_id(value: object, argument: str) -> str: ...
def load_json(text: str | bytes, /) -> Any: ...
def load_reply(text: str | bytes | bytearray) -> Any: ...
def dump_json(value: object) -> bytes: ...
def row_json(row: object, /) -> JsonText: ...
def iso_texts(ticks: list[Any], unit: str, zone: tzinfo | None = None) -> list[Any]: ...
def int96_texts(values: list[Any], unit: str) -> list[Any]: ...
def join_columns(names: list[bytes], columns: list[bytes], count: int) -> list[JsonText]: ...
def min_json_size(values: list[Any]) -> int: ...
def json_value_end(text: bytes, start: int) -> int: ...
def json_numbers(text: bytes) -> bytes: ...
def make_publish(
    group_id: str,
    event: Any,
    *,
    encode: Callable[[Any], str | bytes] | None = None,
    priority: int = 0,
    delay: float = 0.0,
    rank: int = 0,
    headers: str | None = None,
    dedup_id: str | None = None,
    key: str | None = None,
    if_waiting: int = 0,
    expires: float = 0.0,
    per_group: bool = False,
) -> Publish: ...
def make_simple_claim(
    worker_id: Any, visibility: Any, options: ClaimOptions, limit: Any, wants_list: bool
) -> Claim | None: ...
def make_simple_publish(
    group_id: Any,
    event: Any,
    priority: Any,
    delay: Any,
    rank: Any,
    headers: Any,
    dedup_id: Any,
    key: Any,
    encode: Callable[[Any], str | bytes] | None,
) -> Publish | None: ...
def merge(texts: StatementTexts, requests: list[Request]) -> Program: ...
def start_timeout(call: Operation, now: float, timeout: float) -> None: ...
def share_deadline(call: Operation, deadline: float) -> None: ...
def start_wait(claim: Claim, now: float, seconds: float) -> None: ...
def stop_wait(claim: Claim) -> None: ...
def start_call_timeout(claim: Claim, now: float, timeout: float) -> float: ...
def suspend_timeout(claim: Claim, now: float, timeout: float) -> None: ...
def resume_timeout(claim: Claim, now: float, timeout: float) -> None: ...
def collect_results(future: Any, calls: list[Any], deadline: float) -> None: ...
def note_fork() -> None: ...
def calls_made() -> int: ...

@final
class Failures:
    error: Exception | None
    started: int
    count: int
    messages: int
    unknown: int

@final
class Fence: ...

@final
class Streams:
    active: dict[Stream, None]
    count: int
    oldest: int
    failures: Failures
    is_closed: bool
    had_fences: bool
    def __init__(self, max_count: int = 0, max_size: int = 0, ignores_lost: bool = False) -> None: ...
    @property
    def has_room(self) -> bool: ...
    def advance(self) -> None: ...
    def abort(self, not_sent: Exception, in_flight: Exception) -> None: ...

@disjoint_base
class Stream:
    is_background: bool
    timeout: float
    failures: Failures
    reason: Exception | None
    def __init__(self, streams: Streams, timeout: float) -> None: ...
    def __len__(self) -> int: ...
    def check(self, call: Operation) -> None: ...
    def lift(self, group: str, made: int) -> None: ...
    def lift_all(self) -> None: ...
    def add(self, call: Operation) -> None: ...
    def advance(self) -> None: ...
    def unfinished(self) -> list[Operation]: ...
    def find(self, made: int) -> Operation: ...
    def has_ended(self, made: int) -> bool: ...
    def give_up(self, made: int, error: Exception) -> None: ...

@final
class Bookmark:
    name: str
    skipped: int
    position: int
    def __init__(self, name: str, skipped: int, stored: str, step: str) -> None: ...
    @property
    def exists(self) -> bool: ...
    @property
    def matches(self) -> bool: ...
    def seek(self, position: int, digest: int) -> None: ...
    def save(self) -> Transaction: ...
    def has_moved(self, error: BaseException) -> bool: ...

@final
class SeqRuns:
    last: int
    def __len__(self) -> int: ...
    def to_array(self) -> array[int]: ...

@final
class RowStream(Stream):
    add_headers: Callable[[Any], Any] | None
    compress: bool
    on_unsent: Callable[[], None] | None
    clock: Callable[[], float] | None
    until: float
    bookmark: Bookmark | None
    taken: int
    seqs: SeqRuns
    duplicates: int
    unknown: int
    def __init__(
        self,
        caller: Stream,
        make_operation: Callable[[Any, int], Publish],
        encode: Callable[[Any], str | bytes] | None,
        max_rows: int,
        max_size: int,
    ) -> None: ...
    @property
    def has_room(self) -> bool: ...
    @property
    def is_stopped(self) -> bool: ...
    def begin(self) -> None: ...
    def fill(self, rows: Iterator[Any]) -> bool: ...
    def put(self, row: Any) -> bool: ...
    def hand_over(self, post: Callable[[list[Publish]], None]) -> None: ...
    def cancel(self) -> None: ...
    def end(self) -> None: ...

def loop_of_future(future: Future[Any], /) -> AbstractEventLoop: ...

@final
class FutureFactory:
    def __init__(self, kind: type[CallFuture[Any]], loop: AbstractEventLoop) -> None: ...
    def create(self) -> CallFuture[Any]: ...
    def __enter__(self) -> None: ...
    def __exit__(self, kind: object, error: object, trace: object) -> None: ...
    def call_soon(self, callback: Callable[[Any], object], future: Future[Any], /, context: Any = None) -> None: ...
    def get_debug(self) -> bool: ...
    def call_exception_handler(self, context: dict[str, Any]) -> None: ...

@final
class Submitter:
    def __init__(
        self,
        batcher: Batcher,
        get_future_factory: Callable[[], FutureFactory],
        wake: Callable[[], None],
        get_running_loop: Callable[[], object],
        can_claim_now: Callable[[int], bool],
        encode: Callable[[Any], str | bytes] | None,
        unclaim: Callable[[list[Lease[Any]]], None],
        default_worker_id: Callable[[], str],
        *,
        compress: bool = False,
    ) -> None: ...
    def new_future(self) -> CallFuture[Any]: ...
    def hold_wake(self) -> None: ...
    def shut(self) -> None: ...
    def start(self, call: Operation) -> None: ...
    def start_all(self, calls: Iterable[Operation]) -> None: ...
    def start_rows(self, rows: list[Publish]) -> None: ...
    def allow_wake(self) -> None: ...
    def publish(
        self, group_id: Any, event: Any, priority: Any, delay: Any, rank: Any, headers: Any, dedup_id: Any, key: Any
    ) -> CallFuture[int] | None: ...
    def ack(self, lease: Any) -> CallFuture[None] | None: ...
    def claim(
        self, worker_id: Any, visibility: Any, options: ClaimOptions, wait: Any, lease: Any
    ) -> ClaimFuture | None: ...

@final
class ClaimFuture(CallFuture[Any]):
    def __init__(self, inner: Future[Any], unclaim: Callable[[list[Lease[Any]]], None]) -> None: ...
    def drop(self) -> None: ...

@final
class ResultReader:
    outcome: str
    again: str
    parameters: list[Any]
    answer: Callable[[Any], Any]
    lost: Exception | None
    def __init__(
        self,
        outcome: str,
        again: str,
        parameters: list[Any],
        answer: Callable[[Any], Any],
        lost: Exception | None = None,
    ) -> None: ...

@final
class Transaction(Operation):
    settlements: list[Settlement]
    publishes: list[Publish]
    statements: list[tuple[str, list[Any]]]
    table_statements: list[tuple[str, str, list[Any]]] | None
    reader: ResultReader | None
    guarded: bool
    exclusive: bool
    size: int
    notifies: list[Hashable]
    def __init__(
        self,
        settlements: list[Settlement],
        publishes: list[Publish],
        statements: list[tuple[str, list[Any]]],
        table_statements: list[tuple[str, str, list[Any]]] | None = None,
        reader: ResultReader | None = None,
        notifies: list[Hashable] | None = None,
        claims: list[tuple[str, str, list[Any]]] | None = None,
    ) -> None: ...
    def __len__(self) -> int: ...

def for_prefix(text: str, bounds: str) -> str: ...
def acks_of(leases: Iterable[Lease[Any]]) -> list[Settlement]: ...
def unclaim(lease: Lease[Any], delay: float = 0.0) -> Settlement: ...
def load_zstd(purpose: str) -> Any: ...
def unpack_event(stored: str) -> str: ...
def ahead_limits(count: int, ahead_of: int) -> tuple[int, int]: ...
def event_size(lease: Lease[Any]) -> int: ...
def hold_worker_claims(batcher: Batcher) -> None: ...
def has_expired(lease: Lease[Any]) -> bool: ...
def may_expire(lease: Lease[Any]) -> bool: ...
def one_per_run(leases: Iterable[Lease[_T]]) -> list[Lease[_T]]: ...
def encode_program(program: list[Any]) -> bytes: ...
def decode_reply(body: bytes) -> tuple[list[dict[str, Any]], str | None]: ...
def slot_errors(results: list[dict[str, Any]]) -> list[tuple[int, str]]: ...
def result_rows(results: list[dict[str, Any]]) -> list[list[Any] | None]: ...
def hub_takes_claims(batch: Batch, knows_ahead: bool) -> bool: ...
def encode_request(request: Request) -> bytes: ...
def decode_request(fields: list[Any]) -> Request: ...
def encode_reply(lane: str, number: int, reply: Reply | None, in_doubt: bool = False) -> bytes: ...
def decode_reply_of_hub(fields: list[Any]) -> Reply: ...

@final
class SharedExpiry: ...

@final
class Lease(Generic[_T_co]):
    """A claimed message. Its token owns it until `expires_at`.

    `claim` returns leases. Create one with `Lease(seq, group_id, event, token)` in tests, or to settle a message that
    another process claimed. An empty token owns nothing, so settling such a lease raises `LeaseLost`.

    Attributes:
        seq: The message's id. Later messages of a group have higher ids.
        group_id: The group of the message.
        token: Proves who owns the message.
        attempts: How often the message was claimed, including this time.
        priority: The priority of the group, 0 to 4. Workers can skip groups with a low priority.
        rank: The order within the group. Smaller ranks come first.
        fence: Rises with every claim in the queue. Pass it to other systems, so that they can refuse late writes.
        published_at: When the message was published, in seconds since 1970 (UTC) on the queue's clock. None if another
            program published it.
        key: The name that the publisher gave the message, or None.
    """

    @classmethod
    def __class_getitem__(cls, item: Any, /) -> GenericAlias: ...
    __match_args__: ClassVar[tuple[str, ...]]
    seq: int
    group_id: str
    token: str
    attempts: int
    priority: int
    rank: int
    fence: int
    published_at: float | None
    key: str | None
    def __init__(self, seq: int, group_id: str, event: _T_co, token: str = "") -> None: ...
    @property
    def event(self) -> _T_co:
        """The event, decoded on first access. If the decoder raises an error, the lease stays unchanged."""

    @property
    def raw(self) -> str:
        """The event exactly as it was encoded."""

    @property
    def headers(self) -> dict[str, str | int | float | bool | None]:
        """The headers of the message, empty if it has none."""

    @property
    def worker_id(self) -> str:
        """The `worker_id` of the claim. For a lease made by hand, the name in its token."""

    @property
    def expires_at(self) -> float:
        """When the lease ends, in seconds since 1970 (UTC) on the queue's clock. The leases of a run end together."""

    def remaining(self) -> float:
        """Return the seconds until the lease ends, or 0.0 if it has ended. Uses the clock of this process."""

    def __copy__(self) -> Lease[_T_co]: ...
    def __deepcopy__(self, memo: dict[int, Any]) -> Lease[_T_co]: ...
    def __replace__(self, **changes: Any) -> Lease[Any]: ...
    def __eq__(self, other: object, /) -> bool: ...
    def __hash__(self) -> int: ...

@disjoint_base
class ResultSlot:
    value: Any
    error: BaseException | None
    def __init__(self) -> None: ...
    def done(self) -> bool: ...
    def set_result(self, value: Any) -> None: ...
    def set_exception(self, error: BaseException) -> None: ...
    def abandon(self) -> None: ...
    def leases(self) -> list[Any]: ...
    def result(self) -> Any: ...

@final
class DeferredResult(ResultSlot):
    future: Any
    is_delivered: bool
    def __init__(
        self, future: Any, call: Operation, outbox: deque[DeferredResult], wake: Callable[[], None] | None = None
    ) -> None: ...
    def cancel(self) -> bool: ...

@disjoint_base
class BlockingResult(ResultSlot):
    lock: Any
    def __init__(self, lock: Any) -> None: ...

@final
class ResultList:
    future: Any
    results: list[Any]
    def __init__(self, future: Any, count: int) -> None: ...

@disjoint_base
class Operation(Generic[_R]):
    future: Any
    made: int
    is_sent: bool
    has_grace: bool
    @property
    def deadline(self) -> float: ...
    @property
    def is_wanted(self) -> bool: ...
    @property
    def has_stream(self) -> bool: ...
    @property
    def is_abandoned(self) -> bool: ...
    def report_to(self, many: ResultList, pos: int) -> None: ...
    def resolve(self, value: _R) -> None: ...
    def reject(self, error: BaseException) -> None: ...
    def reject_caller(self, error: BaseException) -> None: ...

@final
class Publish(Operation[int]):
    group: str
    text: str
    priority: int
    delay: float
    rank: int
    headers: str | None
    dedup_id: str | None
    key: str | None
    if_waiting: int
    expires: float
    size: int
    def compress(self) -> Publish: ...

@final
class Settlement(Operation):
    lease: Lease[Any]
    op: int
    argument: float | str
    error: str | None
    uncounted: bool
    next_claim: Claim | None
    def __init__(
        self, lease: Lease[Any], op: int, argument: float | str = 0.0, error: str | None = None, uncounted: bool = False
    ) -> None: ...
    def attach_claim(self, claim: Claim) -> None: ...
    def lost(self) -> Exception: ...

@final
@dataclass(frozen=True)
class ClaimOptions:
    min_priority: int = 0
    groups: tuple[str, str] | None = None
    run: bool = False
    is_ahead: bool = False
    def __replace__(self, **changes: Any) -> ClaimOptions: ...
    @property
    def selection(self) -> ClaimOptions: ...
    @property
    def takes_any_group(self) -> bool: ...
    @property
    def is_plain(self) -> bool: ...

@final
class Claim(Operation):
    worker: str
    visibility: float
    options: ClaimOptions
    limit: int
    wants_list: bool
    runs: int
    depth: int
    has_polled: bool
    is_ended: bool
    may_overtake: bool
    is_workers: bool
    ahead_of: int
    applied: bool
    ack: Settlement | None
    def __init__(
        self,
        worker: str,
        visibility: float,
        options: ClaimOptions,
        limit: int,
        wants_list: bool,
        runs: int = 0,
        depth: int = 0,
    ) -> None: ...
    @property
    def wait_until(self) -> float: ...
    @property
    def call_deadline(self) -> float: ...
    def wait_for(self, future: Any, keepalive: Any) -> None: ...
    def follow_all(self) -> None: ...
    def detach_ack(self) -> None: ...
    def empty(self) -> list[Any] | None: ...

@final
class AdminOperation(Operation[_R]):
    operation: str
    group: str | list[Any] | None
    seqs: list[int] | None
    answer: Callable[[int], _R]
    limit: int | None
    done: int
    has_more_steps: bool
    step: int
    def __init__(
        self,
        operation: str,
        answer: Callable[[int], _R],
        group: str | list[Any] | None = None,
        seqs: list[int] | None = None,
        limit: int | None = None,
    ) -> None: ...

@final
class ClientState: ...

@final
class StatementTexts:
    as_json: bool
    has_line_objects: bool
    def on_unusual(self) -> None: ...
    def __init__(
        self,
        statements: dict[str, str],
        as_json: bool,
        operate: dict[str, str] | None = None,
        operations: dict[str, tuple[str, ...]] | None = None,
    ) -> None: ...

@final
class ClaimSet: ...

@final
class Request:
    lane: str
    number: int
    acks: str
    publish_count: int
    after_claims: list[tuple[str, list[Any]]]
    def __init__(self, lane: str, number: int) -> None: ...

@final
class RequestGroup:
    requests: list[Request]
    def add(self, request: Request) -> bool: ...

@final
class Reply:
    base: int | None
    time: float
    hint: int | None
    lost_acks: set[int]
    lost_others: set[int]
    known_seqs: dict[int, int]
    claimed: list[list[Any]]
    answer: Any

@disjoint_base
class StatementList:
    names: list[str]
    def statements(self, now: float) -> list[list[Any]]: ...

@disjoint_base
class Program(StatementList):
    requests: list[Request]
    def full_form(self) -> Program: ...
    def reread_statements(self) -> list[tuple[int, list[Any]]]: ...
    def general_slots(self, slots: list[list[Any] | None], results: list[Any]) -> list[list[Any] | None]: ...
    def replies(self, slots: Sequence[list[Any] | None], again: bool = False) -> list[Reply] | None: ...

@final
class StoredProgram(Program):
    insert_slot: int | None

@final
class LoneProgram(Program): ...

def shortest_program(texts: StatementTexts, request: Request, now: float) -> Program: ...

@final
class SingleProgram(StatementList):
    def replies(self, slots: list[list[Any]]) -> list[Reply]: ...

@final
class ReplySummary:
    def __init__(self, *args: Any, **kwargs: Any) -> None: ...
    t: float
    claimable_priority: int | None
    published_priority: int | None
    empty_claims: list[Claim]
    exhausted_priorities: list[int]
    to_unclaim: list[Lease[Any]]
    claims_with_lost_ack: list[Claim]
    stale_leases: list[tuple[Claim, list[Lease[Any]]]]
    next_step: AdminOperation | None
    timer_due: bool
    has_claimed: bool

@final
class Batch:
    rows: int
    size: int
    cleanup_priority: int | None
    admin: AdminOperation | None
    outcome: ReplySummary | None
    exclusive: bool
    acks_count: int
    has_run_acks: bool
    settles_runs: bool
    is_waited_for: bool
    has_callers: bool
    is_splittable: bool
    stream_calls: int
    new_rows: int
    adds_messages: bool
    since: float
    first_passed: int
    is_followed: bool
    def given_back(self) -> list[Lease[Any]]: ...
    def __len__(self) -> int: ...
    @property
    def claims_only(self) -> bool: ...
    @property
    def notifies(self) -> set[Hashable]: ...
    def calls(self) -> list[Operation]: ...
    def reject(self, error: Exception) -> None: ...
    def new_ids(self) -> list[str]: ...
    def reject_claims(self, error: Exception) -> None: ...
    def set_deadline(self, deadline: float) -> None: ...
    def all_expired(self, now: float, grace: float = ...) -> bool: ...
    def expire(self, now: float, error: Exception, grace: float = ...) -> bool: ...
    def reject_impatient(self, error: Exception) -> None: ...
    def request(self, texts: StatementTexts, lane: str, number: int, window: float, name: str) -> Request: ...
    def single(self, texts: StatementTexts, lane: str, number: int, name: str) -> SingleProgram | None: ...
    def resolve(
        self,
        reply: Reply,
        now: float,
        decode: Callable[[str], Any],
        clock: Callable[[], float],
    ) -> ReplySummary: ...

@final
class GroupState: ...

@final
class OperationQueue: ...

@final
class Unfinished:
    def __init__(self, calls: list[Operation[Any]]) -> None: ...
    def hold(self, claim: Claim) -> bool: ...

@final
class WaitingCalls:
    def __init__(self, max_rows: int, max_size: int) -> None: ...

@final
class BatchFiller: ...

@final
class Atomic:
    @property
    def value(self) -> Any: ...
    def __init__(self, value: object) -> None: ...
    def replace(self, old: object, new: object) -> bool: ...
    def take(self) -> Any: ...

@final
class Batcher:
    max_rows: int
    max_size: int
    def __init__(
        self, max_rows: int, max_size: int, *, overlaps: bool = False, streams: Streams | None = None
    ) -> None: ...
    def waiting(self) -> int: ...
    def add(self, call: Operation) -> None: ...
    def take_in(self, arrived: deque[Operation | list[Publish]]) -> None: ...
    def next_batch(self) -> Batch | None: ...
    def lone_batch(self, call: Operation) -> Batch | None: ...
    def adopt(self, batch: Batch) -> None: ...
    def unfinished(self) -> Batch | None: ...
    def separate(self, batch: Batch, error: Exception) -> bool: ...
    def make_room(self, batch: Batch, error: Exception) -> bool: ...
    def put_back(self, batch: Batch) -> None: ...
    def finish(self, batch: Batch) -> None: ...
    def drain(self) -> list[Operation]: ...
    def abort(self) -> list[Operation]: ...
    def expire(self, now: float, default_deadline: float = ..., grace: float = ...) -> list[Operation]: ...
    def unfinished_calls(self) -> Unfinished: ...
    def reject_late(self, now: float, error: Exception) -> None: ...
    def set_deadlines(self, deadline: float) -> None: ...

def error_after_steps(error: Exception, done: int) -> Exception | None: ...
