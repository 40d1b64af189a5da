# The operations of a batch.

# The kind of an operation. It is a number because it is checked often.
cdef enum:
    IS_PUBLISH
    IS_SETTLE
    IS_CLAIM
    IS_TRANSACTION
    IS_ADMIN

cdef tuple _OPERATION_NAMES = ("ack", "nack", "nack", "defer", "extend", "dead-letter", "unclaim")

# Each operation gets the next number, so the numbers show which call was made first.
cdef long long _calls_made = 0


def calls_made():
    """Return the number of the last operation that was made in this process."""
    return _calls_made


cdef class ResultSlot:
    """The result of an operation, like a future without an event loop.

    It is in the core so that no signal can interrupt a batch while it delivers its results.
    """

    cdef bint _done
    cdef readonly object value
    cdef readonly object error

    def done(self):
        """Return True if it is set or was abandoned."""
        return self._done

    def set_result(self, value):
        """Set the result."""
        self.value = value
        self._done = True

    def set_exception(self, error):
        """Set error."""
        self.error = error
        self._done = True

    def abandon(self):
        """Stop waiting for it."""
        self._done = True

    def leases(self):
        """Return the claimed leases."""
        if isinstance(self.value, list):
            return self.value
        return [] if self.value is None else [self.value]

    def result(self):
        """Return the result."""
        if self.error is not None:
            raise self.error
        return self.value


@cython.final
cdef class DeferredResult(ResultSlot):
    """A result for a future that another thread completes. It is added to `outbox` once it is set.

    `wake` (optional) is called if the outbox was empty. That thread sets `is_delivered`, and clears `future`.
    """

    cdef public object future
    cdef Operation call
    cdef object outbox
    cdef object wake
    cdef public bint is_delivered

    def __init__(self, future, Operation call not None, outbox, wake=None):
        self.future = future
        self.call = call
        self.outbox = outbox
        self.wake = wake

    def set_result(self, value):
        """Set the result."""
        self.value = value
        self._put()

    def set_exception(self, error):
        """Set error."""
        self.error = error
        self._put()

    def cancel(self):
        """Withdraw its operation. Return False if that is in flight or has its result."""
        if self._done or self.call.is_sent:
            return False
        self._done = self.is_delivered = True
        self.call = self.future = None
        return True

    cdef int _put(self) except -1:
        was_empty = self.wake is not None and not self.outbox
        self._done = True
        self.call = None
        self.outbox.append(self)
        if was_empty:
            self.wake()
        return 0


cdef class BlockingResult(ResultSlot):
    """A result that a thread waits for. `lock` is released once it is set."""

    cdef readonly object lock

    def __init__(self, lock):
        self.lock = lock

    def set_result(self, value):
        """Set the result."""
        self.value = value
        self._done = True
        self.lock.release()

    def set_exception(self, error):
        """Set error."""
        self.error = error
        self._done = True
        self.lock.release()


@cython.final
cdef class ResultList:
    """Collects the results of several operations. Its future is done when all are."""

    cdef readonly object future
    cdef readonly list results
    cdef Py_ssize_t left

    def __init__(self, future, Py_ssize_t count):
        self.future = future
        self.results = [None] * count
        self.left = count

    cdef int put(self, Py_ssize_t pos, object value) except -1:
        self.results[pos] = value
        self.left -= 1
        if self.left == 0 and not self.future.done():
            self.future.set_result(self.results)
        return 0


@cython.final
@cython.freelist(2048)
cdef class GroupState:
    """What a batcher knows of a group that has waiting or sent operations."""

    cdef str group
    cdef Py_ssize_t count
    cdef Py_ssize_t in_backlog
    # The number of the filling (`BatchFiller.number`) that `phase`, `closed` and `other_op` describe.
    cdef long long filling
    cdef int phase
    cdef bint closed
    # The group's last settlement in that batch that is not an ack, for `_can_merge`. `other_op` is -1 if there is none. Only
    # its fields are kept, because a reference to the settlement would be a cycle.
    cdef int other_op
    cdef str other_token
    cdef PyObject* other_many
    # The number of the last call of `_groups_of` that has listed this group.
    cdef long long listing


# Once a caller raises the error of an operation, the traceback refers to the caller's frame, and so to the operation. With
# `@cython.no_gc`, that cycle would leak. So an operation is hidden from the garbage collector only while it waits, and after it
# has succeeded in a stream.
cdef class Operation:
    """What one caller asked for, with its future and its deadline.

    `future` is None if nobody waits, as for an unclaim. In a `ResultList`, the result goes to position `pos`.
    deadlines.pxi sets and explains `deadline`.
    `made` is its number among all operations of the process. `is_sent` is True while it is in a batch.
    With `has_grace`, it outlasts its deadline while the requests make progress, as a message does.
    """

    cdef public object future
    cdef readonly double deadline
    cdef int kind
    cdef GroupState group_state
    cdef ResultList many
    cdef Py_ssize_t pos
    cdef bint is_resolved
    cdef long long sequence
    cdef bint in_transaction
    cdef public bint has_grace
    cdef Stream stream
    cdef readonly long long made
    cdef readonly bint is_sent

    def __cinit__(self):
        global _calls_made
        _calls_made += 1
        self.made = _calls_made
        _init_deadline(self)

    def report_to(self, ResultList many, Py_ssize_t pos):
        """Report to position `pos` of `many`, not to a future."""
        self.many = many
        self.pos = pos

    def resolve(self, value):
        """Give the caller its result if it still waits."""
        self._succeed(value)

    def reject(self, error):
        """Give the caller its error if it still waits."""
        self._fail(error)

    def reject_caller(self, error):
        """Reject the operation that the caller waits for. An `ack=` belongs to its claim."""
        self._awaited()._fail(error)

    @property
    def is_wanted(self):
        """True unless the caller was cancelled or has its result."""
        return not self._awaited()._is_abandoned()

    @property
    def has_stream(self):
        """True if it belongs to a stream."""
        return self.stream is not None

    cdef Operation _awaited(self):
        if self.kind == IS_SETTLE and (<Settlement>self).next_claim is not None:
            return (<Settlement>self).next_claim
        return self

    @property
    def is_abandoned(self):
        """True if the caller was cancelled or has its result."""
        return self._is_abandoned()

    cdef bint _is_abandoned(self) except -1:
        if self.many is not None:
            return self.is_resolved or self.many.future.done()
        return self.is_resolved if self.future is None else self.future.done()

    cdef inline void _track(self):
        if not PyObject_GC_IsTracked(self):
            PyObject_GC_Track(self)

    cdef bint _has_caller(self) except -1:
        return (self.future is not None or self.many is not None or self.stream is not None) and not self._is_abandoned()

    cdef bint _has_ended(self) except -1:
        # True if the program can see its result.
        if type(self.future) is DeferredResult:
            return (<DeferredResult>self.future).is_delivered
        return self._is_abandoned()

    cdef inline bint _is_given_up(self):
        return self.stream is not None and self.made <= self.stream.given_up_to

    cdef bint _is_late(self, double now, double grace) except -1:
        # `grace` is one timeout after the requests last made progress. Publishes, calls of streams and calls with `has_grace`
        # are not late before then, even if their deadline has passed. Otherwise they would time out behind a backlog that the
        # database is still working through (tests/model/test_pipeline.py,
        # test_an_ack_does_not_time_out_behind_the_messages_of_its_group).
        cdef bint is_due = self.deadline <= now or self._is_given_up()
        return is_due and (grace <= now or not (self.stream is not None or self.has_grace or self._only_publishes()))

    cdef bint _only_publishes(self) except -1:
        return self.kind == IS_PUBLISH

    cdef Py_ssize_t _size(self) except -1:
        return 0

    cdef int _succeed(self, object value) except -1:
        if self.many is not None:
            if not self.is_resolved:
                self.is_resolved = True
                self.many.put(self.pos, value)
        elif self.future is None:
            self.is_resolved = True
        elif not self.future.done():
            self.future.set_result(value)
        return 0

    cdef int _fail(self, object error) except -1:
        if self.many is not None:
            if not self.is_resolved:
                self.is_resolved = True
                self.many.put(self.pos, error)
        elif not self._is_abandoned():
            self.is_resolved = self.future is None
            # Notify the stream first. Another thread can see the future's error at once, and must then find the fence
            # that stops the later messages of the group.
            if self.stream is not None:
                self._track()
                self.stream._on_failure(self, error)
            if self.future is not None:
                self.future.set_exception(error)
        return 0


@cython.final
cdef class Publish(Operation):
    """A message to publish. Its fields are valid.

    `if_waiting` is one of the numbers in wire.pxi, `expires` the seconds from the due time, or 0 if the message never expires.
    """

    cdef readonly str group
    cdef bytes data
    cdef readonly int priority
    cdef readonly double delay
    cdef readonly long long rank
    cdef readonly str headers
    cdef readonly str dedup_id
    cdef readonly str key
    cdef readonly int if_waiting
    cdef readonly double expires
    cdef readonly Py_ssize_t size
    cdef Settlement ack
    # A row of `publish_many` has no future, so its result is kept here. With `resume=`, it also has the digest of all rows
    # before it, and the digest that includes it (core/producers/bookmark.pxi).
    cdef object seq
    cdef bint is_duplicate
    cdef uint64_t earlier_digest
    cdef uint64_t digest

    def __cinit__(self):
        self.kind = IS_PUBLISH

    @property
    def text(self):
        """The event as it is stored: JSON text, or its compressed form."""
        return self.data.decode()

    cpdef Publish compress(self):
        """Compress the event if that pays, and return this message. Call it before the message is submitted."""
        cdef bytes packed = _packed(self.data)
        self.size += len(packed) - len(self.data)
        self.data = packed
        return self

    cdef Py_ssize_t _size(self) except -1:
        return self.size

    cdef int _succeed(self, object value) except -1:
        if not self.is_resolved:
            self.seq = value
        return Operation._succeed(self, value)

    cdef bint _has_options(self):
        # List every optional field here and in `make_simple_publish`. A message without options is sent as its group and event
        # only, so a missing field would be dropped. `if_waiting` needs no test, because it always comes with a dedup id.
        return (self.ack is not None or self.delay != 0 or self.rank != 0 or self.headers is not None
                or self.dedup_id is not None or self.key is not None or self.expires != 0)


@cython.final
cdef class Settlement(Operation):
    """A settlement of one lease.

    `argument` is in seconds, or the reason for a dead-letter. `error` is the text of the failure that led to it. If it is
    `uncounted`, a nack or a defer does not count the attempt.
    """

    cdef readonly Lease lease
    cdef readonly int op
    cdef readonly object argument
    cdef readonly object error
    cdef readonly bint uncounted
    cdef public Claim next_claim
    cdef Py_ssize_t position
    cdef bint out_of_order
    cdef long long unused_turn

    def __cinit__(self):
        self.kind = IS_SETTLE

    def __init__(self, Lease lease not None, int op, argument=0.0, error=None, bint uncounted=False):
        self.lease = lease
        self.op = op
        self.argument = argument
        self.error = error
        self.uncounted = uncounted
        self.has_grace = lease._is_workers

    def attach_claim(self, Claim claim not None):
        """Run `claim` in the same transaction, and only if the lease of this settlement is not lost."""
        self.next_claim = claim
        claim.ack = self

    def lost(self):
        """Return the error for a lost lease, or for a settlement out of the order of its run."""
        if self.out_of_order:
            return OutOfOrder(self.lease.seq, self.lease.group_id)
        return LeaseLost(self.lease.seq, self.lease.group_id, _OPERATION_NAMES[self.op])

    cdef Py_ssize_t _size(self) except -1:
        cdef Py_ssize_t size = len(self.lease.group_id) + len(self.lease.token) + 24
        if type(self.argument) is str:
            size += len(<str>self.argument)
        return size if self.error is None else size + len(<str>self.error)

    cdef object _argument(self):
        if self.unused_turn:
            return self.argument, None, 1, self.unused_turn
        if self.uncounted:
            return self.argument, self.error, 1
        return (self.argument, self.error) if self.op == OP_DEAD or self.error is not None else self.argument

    cdef int _fail_lost(self, bint out_of_order=False) except -1:
        self.out_of_order = out_of_order
        if self.next_claim is not None:
            self.next_claim.ack_lost = True
        else:
            self._fail(self.lost())
        return 0


@cython.final
cdef class Claim(Operation):
    """A claim of the first message of up to `limit` groups, or of a run of up to `limit` messages.

    If `wants_list`, the result is a list, else a single lease.

    `deadline` is when the current request times out. The caller waits for a message until `wait_until`, and for the whole
    call until `call_deadline`. `has_polled` is True after a poll has found no message for it. `applied` is True if an earlier
    request has taken effect: it committed the `ack=`, or claimed leases that ended on the way. With `is_ended`, it must not
    even poll again.

    A worker sets `runs` to take the runs of that many groups. They share `limit`, and each has at most `depth` messages.

    `ahead_of` is how many messages its worker's claims in flight ask for. They share the limits on bytes.

    With `is_held`, it waits for the earlier calls for its groups. A claim with `may_overtake` is held only by
    `hold_worker_claims`.

    With `is_workers`, the settlements of its leases get `has_grace`, because they may wait behind a later claim.
    """

    cdef readonly str worker
    cdef readonly double visibility
    cdef public ClaimOptions options
    cdef readonly Py_ssize_t limit
    cdef readonly bint wants_list
    cdef readonly Py_ssize_t runs
    cdef readonly Py_ssize_t depth
    cdef readonly double wait_until
    cdef readonly double call_deadline
    cdef public bint has_polled
    cdef public bint is_ended
    cdef public Py_ssize_t ahead_of
    cdef public bint applied
    cdef public bint may_overtake
    cdef public bint is_workers
    cdef bint is_held
    cdef readonly Settlement ack
    cdef bint ack_lost
    # Keeps the claim's `ClaimFuture` alive until the result is there, so that it can unclaim a lease that nobody takes.
    cdef object keepalive

    def __cinit__(self):
        self.kind = IS_CLAIM
        _init_claim_times(self)

    def __init__(self, str worker not None, double visibility, ClaimOptions options not None, Py_ssize_t limit, bint wants_list,
                 Py_ssize_t runs=0, Py_ssize_t depth=0):
        self.worker = worker
        self.visibility = visibility
        self.options = options
        self.limit = limit
        self.wants_list = wants_list
        self.runs = min(runs, limit)
        self.depth = depth or limit

    def wait_for(self, future, keepalive):
        """Report to `future`, and keep `keepalive` alive until then."""
        self.future = future
        self.keepalive = keepalive

    def follow_all(self):
        """Count all calls so far as earlier than this claim. Otherwise it could overtake acks that were made for it."""
        self.made = _calls_made + 1

    def detach_ack(self):
        """Drop the `ack=`, which is done. The claim is now like any other."""
        if self.ack is not None:
            self.applied = True
        self.ack = None

    cdef bint _names_groups(self) except -1:
        return self.options.groups is not None and self.options.groups[0] == "list"

    cdef bint _is_late(self, double now, double grace) except -1:
        # A held claim waits behind earlier calls, and so may one with `has_grace`. Neither is late while the requests make
        # progress. See `Operation._is_late`.
        return self.deadline <= now and (grace <= now or not (self.is_held or self.has_grace))

    cdef int _succeed(self, object value) except -1:
        cdef Lease lease
        self.ack = None
        if self.is_workers:
            for lease in value:
                lease._is_workers = True
        return Operation._succeed(self, value)

    cdef int _fail(self, object error) except -1:
        self.ack = None
        # The caller may send the claim again, without the `ack=`.
        self.ack_lost = False
        # `Unavailable` promises that nothing was applied, but an earlier request of this claim has taken effect. So return an
        # empty result instead.
        if self.applied and isinstance(error, Unavailable):
            return self._succeed(self.empty())
        return Operation._fail(self, error)

    def empty(self):
        """Return the result for no messages."""
        return [] if self.wants_list else None


cdef extern from *:
    """
    #if defined(__GNUC__)
    #define rqfast_preload(p) (__builtin_prefetch(p), __builtin_prefetch((char*)(p) + 64))
    #else
    #define rqfast_preload(p) ((void)0)
    #endif
    """
    # Ask the processor to load the start of an object into its cache.
    void preload "rqfast_preload"(void* address)
    PyObject* borrowed_item "PyList_GET_ITEM"(object items, Py_ssize_t at)

cdef enum:
    LOOK_AHEAD = 6


cdef inline void _preload_operations(list calls, Py_ssize_t at) noexcept:
    # Operations leave the processor's cache while they wait. A loop that is at position `at` loads the next ones early.
    cdef PyObject* call
    if at + 2 * LOOK_AHEAD >= len(calls):
        return
    call = borrowed_item(calls, at + 2 * LOOK_AHEAD)
    preload(call)
    preload(<char*>call + 128)
    call = borrowed_item(calls, at + LOOK_AHEAD)
    preload(<PyObject*>(<Operation>call).future)
    preload(<PyObject*>(<Operation>call).group_state)
    if (<Operation>call).kind == IS_PUBLISH:
        preload(<PyObject*>(<Publish>call).group)
        preload(<PyObject*>(<Publish>call).data)


def acks_of(leases not None):
    """Return an ack for each lease (list)."""
    cdef Settlement call
    cdef list calls = []
    for lease in leases:
        call = Settlement.__new__(Settlement)
        call.lease, call.op, call.argument = <Lease?>lease, OP_ACK, 0.0
        call.has_grace = call.lease._is_workers
        calls.append(call)
    return calls


def unclaim(Lease lease not None, double delay=0.0):
    """Return a settlement that unclaims a lease that nobody has used. Nobody waits for its result.

    With the turn of its claim, it refunds that claim to its group and to the rates of its limits. The rest of a run refunds
    nothing. With a `delay`, the group waits for that many seconds, and the message no longer expires.
    """
    cdef Settlement call
    turn = lease.fence if lease._place == 0 else 0
    if delay:
        call = Settlement(lease, OP_PARK, delay, None, True)
        call.unused_turn = turn
    else:
        call = Settlement(lease, OP_UNCLAIM, turn)
    _remove_deadline(call)
    return call


def one_per_run(leases not None):
    """Return only the first lease of each run (list). Unclaiming it also unclaims the later ones."""
    cdef Lease lease
    found, seen = [], set()
    for lease in leases:
        if not lease._run_id:
            found.append(lease)
        elif lease.token not in seen:
            seen.add(lease.token)
            found.append(lease)
    return found
