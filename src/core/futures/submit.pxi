# Submitter: accepts operations of an async transport, with a fast path for simple ones.

# A forked child may run the same loop again, so the loop alone does not show a fork.
cdef long long _forks = 0


def note_fork():
    """Record a fork in the child."""
    global _forks
    _forks += 1


@cython.final
cdef class Submitter:
    """An entry to the batcher that schedules batches in the event loop.

    `publish`, `ack` and `claim` are fast paths for simple calls. They return None for anything unusual, which the
    regular path then handles.

    Args:
        get_future_factory: checks that the caller may use the transport. Returns a `FutureFactory`.
        wake: schedules a callback that calls `allow_wake` and fills batches.
        get_running_loop: asyncio's function. `get_future_factory` is called again when its result changes.
        can_claim_now: returns whether a claim of this `min_priority` can skip the poll.
        encode: the `encode` option.
        compress: the `compress` option.
        unclaim: unclaims leases that no caller got.
        default_worker_id: returns the id for a claim without one.
    """

    cdef Batcher batcher
    cdef object get_future_factory
    cdef object wake
    cdef object get_running_loop
    cdef object can_claim_now
    cdef object checked_loop
    cdef long long forks
    cdef FutureFactory futures
    cdef bint wake_is_due
    cdef object encode
    cdef bint compress
    cdef object unclaim
    cdef object default_worker_id

    def __init__(self, Batcher batcher not None, get_future_factory, wake, get_running_loop, can_claim_now, encode,
                 unclaim, default_worker_id, *, bint compress=False):
        self.batcher = batcher
        self.get_future_factory = get_future_factory
        self.wake = wake
        self.get_running_loop = get_running_loop
        self.can_claim_now = can_claim_now
        self.encode = encode
        self.compress = compress
        self.unclaim = unclaim
        self.default_worker_id = default_worker_id

    def shut(self):
        """Call `get_future_factory` again next time."""
        self.checked_loop = None

    def start(self, Operation call not None):
        """Add an operation. If the window has room, it is sent by the end of this loop iteration."""
        self._start(call)

    def start_all(self, calls):
        """Add operations in this order."""
        for call in calls:
            self._start(call)

    def start_rows(self, list rows not None):
        """Add the messages that a `RowStream` hands over."""
        self.batcher._add_rows(rows)
        self._wake()

    def hold_wake(self):
        """Do not call `wake` until `allow_wake`, because the caller fills the batches itself."""
        self.wake_is_due = True

    def allow_wake(self):
        """Let the next operation call `wake` again."""
        self.wake_is_due = False

    cdef int _start(self, Operation call) except -1:
        self.batcher._add(call)
        return self._wake()

    cdef inline int _wake(self) except -1:
        if not self.wake_is_due:
            self.wake_is_due = True
            self.wake()
        return 0

    cpdef object new_future(self):
        """Return a future for a call, if the caller may use the transport."""
        loop = self.get_running_loop()
        if loop is None or loop is not self.checked_loop or self.forks != _forks:
            self.futures = <FutureFactory?>self.get_future_factory()
            self.checked_loop = loop
            self.forks = _forks
        return self.futures.create()

    def publish(self, group_id, event, priority, delay, rank, headers, dedup_id, key):
        """Publish a message. Return a future for its seq."""
        cdef Publish call
        if self.batcher.streams.had_fences:
            return None
        call = make_simple_publish(group_id, event, priority, delay, rank, headers, dedup_id, key, self.encode)
        if call is None:
            return None
        if self.compress:
            call.compress()
        future = self.new_future()
        call.future = future
        self._start(call)
        return future

    def ack(self, lease):
        """Acknowledge a lease. Return a future."""
        if type(lease) is not Lease:
            return None
        call = _acknowledgement(<Lease>lease)
        future = self.new_future()
        call.future = future
        self._start(call)
        return future

    def claim(self, worker_id, visibility, ClaimOptions options not None, wait, lease):
        """Claim a message without waiting for one. Also acknowledge `lease` unless it is None."""
        cdef Settlement settle
        if wait is not _ZERO or not (lease is None or type(lease) is Lease) or not options.takes_any_group:
            return None
        cdef Claim call = make_simple_claim(
            self.default_worker_id() if worker_id is None else worker_id, visibility, options, 1, False)
        if call is None or not (lease is not None or self.batcher.waiting() or self.can_claim_now(options.min_priority)):
            return None
        future = self.new_future()
        claimed = _claim_future(future, self.unclaim)
        call.future = future
        call.keepalive = claimed
        if lease is not None:
            settle = _acknowledgement(<Lease>lease)
            settle.next_claim = call
            call.ack = settle
        self._start(call)
        return claimed


cpdef Claim make_simple_claim(worker_id, visibility, ClaimOptions options, limit, bint wants_list):
    """Return a claim of one message, or None if an argument needs the checks in Python."""
    cdef double seconds = <double>visibility if type(visibility) is float else _small_int(visibility, 1 << 30)
    if type(worker_id) is not str or not 0 < seconds < INFINITY or _small_int(limit, 1) != 1:
        return None
    check_id(worker_id, "worker_id")
    cdef Claim call = Claim.__new__(Claim)
    call.worker = <str>worker_id
    call.visibility = seconds
    call.options = options
    call.limit = call.depth = 1
    call.wants_list = wants_list
    return call


cdef Settlement _acknowledgement(Lease lease):
    cdef Settlement call = Settlement.__new__(Settlement)
    call.lease = lease
    call.op = OP_ACK
    call.has_grace = lease._is_workers
    call.argument = 0.0
    return call
