# WaitingCalls: the operations that are in no batch yet, in the order in which batches look at them.

cdef enum:
    # Single publishes may pass the backlog while `front` has fewer calls than this, however small a batch is.
    MIN_PASSING = 64


@cython.final
cdef class WaitingCalls:
    """The queues of a batcher.

    Attributes:
        backlog: new messages, and the calls that must stay behind one of them.
        front: the calls that go first, so that an ack does not wait for the megabytes of a producer.
        claims: those without `ack=`.
        blocked: an admin operation and all calls behind it. While the operation is in flight (`is_operating`), only those calls.
        groups: the state of each group that has calls in the first two queues, or in a batch.
        is_long: the last batch had no room for the whole backlog.
    """

    cdef OperationQueue backlog
    cdef OperationQueue front
    cdef OperationQueue claims
    cdef list blocked
    cdef bint is_operating
    cdef dict groups
    cdef bint is_long
    # The messages of streams in the backlog, and their bytes. Once they fill a batch, single publishes may pass them too.
    cdef Py_ssize_t streamed_rows
    cdef Py_ssize_t streamed_size
    cdef Py_ssize_t max_rows
    cdef Py_ssize_t max_size
    # How many messages in the backlog have a dedup id. While there are any, no such message passes the backlog,
    # because it could overtake one with the same id in another group.
    cdef Py_ssize_t named

    def __init__(self, Py_ssize_t max_rows, Py_ssize_t max_size):
        self.max_rows, self.max_size = max_rows, max_size
        self.backlog, self.front, self.claims = OperationQueue(), OperationQueue(), OperationQueue()
        self.blocked = []
        self.groups = {}

    cdef Py_ssize_t queued(self):
        return self.front.size() + self.backlog.size() + self.claims.size()

    cdef list writes(self):
        return self.front.to_list() + self.backlog.to_list()

    cdef list to_list(self):
        return self.writes() + self.claims.to_list() + self.blocked

    cdef int add(self, Operation call) except -1:
        if self.blocked or self.is_operating or call.kind == IS_ADMIN:
            self.blocked.append(call)
            return 0
        if call.kind == IS_CLAIM:
            if (<Claim>call).ack is None:
                return self.claims.append(call)
            (<Claim>call).ack.sequence = call.sequence
            call = (<Claim>call).ack
        if call.kind == IS_TRANSACTION:
            for part in _parts(call):
                self._join_group(part)
        else:
            self._join_group(call)
        return self._enqueue(call)

    cdef int _enqueue(self, Operation call) except -1:
        if (call.kind != IS_PUBLISH or self._is_urgent(<Publish>call)) and self._may_pass(call):
            return self.front.append(call)
        self.count_backlog(call, 1)
        return self.backlog.append(call)

    cdef inline bint _is_urgent(self, Publish call):
        if call.stream is not None:
            return False
        if not self.backlog.size():
            # The backlog is empty, so there is nothing to pass. Use the front anyway, because a message in the backlog keeps
            # the later calls of its group from passing whatever a producer adds next.
            return self.front.size() < MIN_PASSING and call.size * MIN_PASSING < self.max_size
        # Limit the front to about half a batch. Otherwise single publishes could fill every batch, and starve the producer.
        return ((self.streamed_rows >= self.max_rows or self.streamed_size >= self.max_size)
                and self.front.size() < max(MIN_PASSING, self.max_rows // 2))

    cdef bint _may_pass(self, Operation call) except -1:
        if call.kind == IS_TRANSACTION:
            return all([self._may_pass(part) for part in _parts(call)])
        return not call.group_state.in_backlog and not (self.named and _is_named(call))

    cdef int count_backlog(self, Operation call, int change) except -1:
        if call.kind != IS_PUBLISH:
            call.has_grace = call._awaited().has_grace = True
        if call.kind == IS_TRANSACTION:
            for part in _parts(call):
                self.count_backlog(part, change)
        else:
            call.group_state.in_backlog += change
            self.named += change * _is_named(call)
            if call.stream is not None and call.kind == IS_PUBLISH:
                self.streamed_rows += change
                self.streamed_size += change * (<Publish>call).size
        return 0

    cdef int _join_group(self, Operation call) except -1:
        cdef str group = _group_of(call)
        cdef PyObject* found = PyDict_GetItemWithError(self.groups, group)
        cdef GroupState state
        if found != NULL:
            state = <GroupState>found
        else:
            self.groups[group] = state = GroupState.__new__(GroupState)
            state.group = group
        state.count += 1
        call.group_state = state
        # Hide the call from the garbage collector, which would otherwise scan a long backlog again and again.
        PyObject_GC_UnTrack(call)
        return 0

    cdef int leave_group(self, Operation call) except -1:
        if call.kind == IS_TRANSACTION:
            for part in _parts(call):
                self.leave_group(part)
        elif call.kind != IS_CLAIM:
            if call.stream is None:
                call._track()
            call.group_state.count -= 1
            if not call.group_state.count:
                del self.groups[call.group_state.group]
        return 0

    cdef int put_back(self, list writes, list claims) except -1:
        # Queue all calls again in their original order. Later calls of the same groups may have reached `front` meanwhile, or
        # come back from another batch. They would overtake the returned calls.
        cdef list backlog = self.backlog.take_all()
        for call in backlog:
            self.count_backlog(call, -1)
        for call in sorted(writes + self.front.take_all() + backlog, key=_sequence_of):
            self._enqueue(call)
        return self.claims.cut(len(self.claims.items), sorted(claims + self.claims.to_list(), key=_sequence_of))

    cdef int unblock(self) except -1:
        # Queue the calls that no admin operation precedes any more.
        blocked, self.blocked = self.blocked, []
        for call in blocked:
            self.add(call)
        return 0

    cdef list remove(self, set calls):
        # Remove these operations, and return them in the order of the queues.
        cdef OperationQueue queue
        cdef list found = [], kept
        if not calls:
            return found
        for queue in (self.front, self.backlog, self.claims):
            kept = []
            for call in queue.to_list():
                if call not in calls:
                    kept.append(call)
                    continue
                found.append(call)
                if queue is self.backlog:
                    self.count_backlog(call, -1)
                self.leave_group(call)
            queue.cut(len(queue.items), kept)
        if not calls.isdisjoint(self.blocked):
            found += [call for call in self.blocked if call in calls]
            self.blocked = [call for call in self.blocked if call not in calls]
            self.unblock()
        return found


cdef list _parts(Operation transaction):
    return (<Transaction>transaction).settlements + (<Transaction>transaction).publishes


cdef inline bint _is_named(Operation call):
    return call.kind == IS_PUBLISH and (<Publish>call).dedup_id is not None


def _sequence_of(Operation call):
    return call.sequence


cdef str _group_of(Operation call):
    return (<Publish>call).group if call.kind == IS_PUBLISH else (<Settlement>call).lease.group_id
