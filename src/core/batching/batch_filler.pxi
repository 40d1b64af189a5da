# BatchFiller: decides which waiting operations share a batch.

# A batch applies its operations in this order.
cdef enum:
    PHASE_ACK = 0
    PHASE_OTHER = 1
    PHASE_PUBLISH = 2

# Each batch that is filled gets the next number. A `GroupState` with an older number describes an earlier batch, so `_state`
# resets it on first use. That saves a pass over all groups for each batch.
cdef long long _fillings = 0


@cython.final
cdef class BatchFiller:
    """Fills one batch, up to `max_rows` rows or `max_size` bytes.

    The operations of a group take effect in the order in which they were made. One that the batch would reorder is passed
    over, with all later ones of its group or its dedup id. A claim waits for the earlier operations of its groups if it names
    them, is held, or precedes an admin operation.

    A transaction is *risky* if it can roll its request back.

    Attributes:
        max_risky: how many risky transactions the batch may have.
    """

    cdef WaitingCalls waiting
    cdef Batch batch
    cdef Py_ssize_t max_rows
    cdef Py_ssize_t max_size
    cdef Py_ssize_t max_risky
    cdef long long number
    # The batch takes no more publishes once it has this many rows. Otherwise a long backlog would fill every batch, and leave
    # no room for claims.
    cdef Py_ssize_t max_new_rows
    # The streams of imports and the dedup ids that had a call passed over. Later calls must not overtake it.
    cdef set passed
    cdef set passed_ids

    cdef Batch fill(self, bint skips_risky):
        global _fillings
        cdef WaitingCalls waiting = self.waiting
        cdef Batch batch = Batch()
        _fillings += 1
        self.batch, self.number, self.passed, self.passed_ids = batch, _fillings, set(), set()
        batch.reserved_runs = MAX_RUNS // 2 if waiting.claims.size() else 0
        self.max_new_rows = self.max_rows - self._room_for_claims()
        self.max_risky = 0 if skips_risky else PY_SSIZE_T_MAX
        waiting.is_long = not (self._fill_from(waiting.front) and self._fill_from(waiting.backlog))
        # A single message can exceed `max_size`, and a proxy may refuse such a request. Add no claims that would fail with it.
        if waiting.claims.size() and not batch.exclusive and batch.size <= self.max_size:
            self._fill_claims()
        return batch if batch.rows else None

    cdef Py_ssize_t _room_for_claims(self) except -1:
        cdef Claim claim
        if not (self.waiting.claims.size() and self.waiting.is_long):
            return 0
        return min(self.max_rows // 2, sum([claim.limit for claim in self.waiting.claims.to_list() if not claim.is_held]))

    cdef bint _fill_from(self, OperationQueue queue) except -1:
        # Return whether the whole queue was read. Calls that are passed over wait in `front`, so the next batch sees them
        # first.
        cdef list items = queue.items, kept = []
        cdef Py_ssize_t at = queue.head, end = len(items), count
        cdef bint is_backlog = queue is self.waiting.backlog
        cdef Operation call
        if at == end:
            return True
        while at < end and not self.batch.exclusive:
            _preload_operations(items, at)
            call, count = <Operation>items[at], 1
            if _is_unwanted(call):
                self.waiting.leave_group(call)
            elif not self._has_room(items, at):
                break
            elif _is_import_row(call):
                count = self._take_chunk(items, at, kept)
            elif not self._try_add(call):
                self._pass_over(call)
                kept.append(call)
            for _ in range(count):
                if is_backlog:
                    self.waiting.count_backlog(<Operation>items[at], -1)
                at += 1
        if is_backlog:
            self.waiting.front.items.extend(kept)
            kept = []
        queue.cut(at, kept)
        return at == end

    cdef bint _has_room(self, list items, Py_ssize_t at) except -1:
        cdef Operation call = <Operation>items[at]
        if not self.batch.rows:
            return True
        if call.kind == IS_PUBLISH:
            return self.batch.rows < self.max_new_rows and self._fits(1, (<Publish>call).size)
        if call.kind == IS_TRANSACTION:
            return self._fits(len(call), (<Transaction>call).size)
        # Start on the settlements of a run only if all of them fit. A run that is acknowledged in two requests costs more,
        # because the database must then test each message of the second (sql/queue/runs.sql).
        cdef Py_ssize_t count = _run_length(items, at)
        return self._fits(count, count * call._size())

    cdef inline bint _fits(self, Py_ssize_t rows, Py_ssize_t size):
        return self.batch.rows + rows <= self.max_rows and self.batch.size + size <= self.max_size

    cdef Py_ssize_t _take_chunk(self, list items, Py_ssize_t start, list kept) except -1:
        # Add the next rows of an import, as a transaction that also moves its saved position. If they must wait, append them to
        # `kept`. Return the number of rows in either case.
        cdef Publish first = items[start]
        cdef Py_ssize_t at = start + 1, size = first.size
        cdef Py_ssize_t end = min(len(items), start + self.max_new_rows - self.batch.rows)
        while at < end and (<Operation>items[at]).stream is first.stream and self._fits(0, size + (<Publish>items[at]).size):
            size += (<Publish>items[at]).size
            at += 1
        cdef Transaction chunk = (<RowStream>first.stream).bookmark._chunk(items[start:at], size)
        if first.stream in self.passed or not self._try_add(chunk):
            self.passed.add(first.stream)
            self._pass_over(chunk)
            kept += chunk.publishes
        return at - start

    cdef inline GroupState _state(self, Operation call):
        cdef GroupState state = call.group_state
        if state.filling != self.number:
            state.filling = self.number
            state.phase = state.other_op = -1
            state.closed = False
        return state

    cdef int _pass_over(self, Operation call) except -1:
        if call.kind == IS_TRANSACTION:
            for part in _parts(call):
                self._pass_over(part)
            return 0
        self._state(call).closed = True
        if call.kind == IS_PUBLISH and (<Publish>call).dedup_id is not None:
            self.passed_ids.add((<Publish>call).dedup_id)
        return 0

    cdef bint _try_add(self, Operation call) except -1:
        cdef GroupState state
        if call.kind == IS_TRANSACTION:
            return self._try_add_transaction(<Transaction>call)
        if call.kind == IS_SETTLE:
            return self._try_add_settlement(<Settlement>call)
        if not self._takes_publish(<Publish>call):
            return False
        state = call.group_state
        self.batch.add_publish(<Publish>call, state.phase == PHASE_PUBLISH)
        state.phase = PHASE_PUBLISH
        return True

    cdef bint _takes_publish(self, Publish call) except -1:
        if self._state(call).closed:
            return False
        if call.dedup_id is not None:
            # Of two messages with one dedup id, the first is stored, even if their groups differ. So this message must not
            # overtake one that was passed over.
            if call.dedup_id in self.passed_ids:
                return False
            # Two plain publishes with one dedup id can share a request. With a transaction in it, the later one waits, because
            # the transaction's result may depend on which of them is stored.
            if call.dedup_id in self.batch.dedup_ids and (call.in_transaction or self.batch.transactions):
                return False
        return self.batch.takes_publish(call)

    cdef bint _try_add_settlement(self, Settlement call) except -1:
        cdef GroupState state = self._state(call)
        cdef int phase = PHASE_ACK if call.op == OP_ACK else PHASE_OTHER
        if state.closed or phase < state.phase or self.batch.settles(call.lease.seq):
            return False
        if phase == PHASE_OTHER and state.phase == PHASE_OTHER and not _can_merge(call, state):
            return False
        if call.next_claim is not None and not self.batch.add_claim(call.next_claim):
            return False
        self.batch.add_settle(call)
        state.phase = phase
        if phase == PHASE_OTHER:
            state.other_op = call.op
            state.other_token = call.lease.token
            state.other_many = <PyObject*>call.many
        return True

    cdef bint _try_add_transaction(self, Transaction transaction) except -1:
        cdef Batch batch = self.batch
        cdef Settlement settlement
        cdef Publish publish
        cdef GroupState state
        cdef Py_ssize_t max_risky = min(self.max_risky, transaction.max_together)
        if _is_risky(transaction) and batch.risky >= max_risky:
            return False
        if batch.rows and transaction.exclusive:
            return False
        for settlement in transaction.settlements:
            state = self._state(settlement)
            if state.closed or state.phase > PHASE_ACK or batch.settles(settlement.lease.seq):
                return False
        for publish in transaction.publishes:
            if not self._takes_publish(publish):
                return False
        batch.add_transaction(transaction)
        self.max_risky = max_risky
        for settlement in transaction.settlements:
            settlement.group_state.phase = PHASE_ACK if settlement.op == OP_ACK else PHASE_OTHER
        for publish in transaction.publishes:
            publish.group_state.phase = PHASE_PUBLISH
        return True

    cdef int _fill_claims(self) except -1:
        cdef OperationQueue claims = self.waiting.claims
        cdef Py_ssize_t at = claims.head, end = len(claims.items)
        cdef list kept = []
        cdef Claim call
        cdef Unfinished others = None
        while at < end and self.batch.rows < self.max_rows:
            call = <Claim>claims.items[at]
            at += 1
            if call._is_abandoned():
                continue
            if call.is_held or (not call.may_overtake and (self.waiting.blocked or call._names_groups())):
                if others is None:
                    others = Unfinished(self.waiting.writes())
                if others._precede(call):
                    call.is_held = True
                    kept.append(call)
                    continue
            if not self.batch.add_claim(call):
                kept.append(call)
        return claims.cut(at, kept)


cdef Py_ssize_t _run_length(list items, Py_ssize_t at) except -1:
    # If the settlements of a whole run begin at this position, return their number. Else return 1.
    cdef Settlement first = items[at]
    cdef SharedExpiry term = first.lease._term
    if term is None or first.lease._place or at + term.length > len(items):
        return 1
    last = items[at + term.length - 1]
    return term.length if type(last) is Settlement and (<Settlement>last).lease._term is term else 1


cdef inline bint _is_risky(Operation call):
    return call.kind == IS_TRANSACTION and call.stream is None and ((<Transaction>call).guarded or (<Transaction>call).exclusive)


cdef inline bint _is_import_row(Operation call):
    return call.stream is not None and not call.stream.is_background and (<RowStream>call.stream).bookmark is not None


cdef bint _can_merge(Settlement call, GroupState other):
    # Return whether a settlement can share a batch with the previous one of its group. Neither is an ack. They must belong to
    # one run, and both extend, both dead-letter, or be parts of one call that returns several messages. The first such part
    # also returns the rest of the run, but the database does not report the later parts as lost.
    if call.op != other.other_op or not call.lease._run_id or call.lease.token != other.other_token:
        return False
    return call.op == OP_EXTEND or call.op == OP_DEAD or (call.many is not None and <PyObject*>call.many == other.other_many)


cdef bint _is_unwanted(Operation call) except -1:
    # Return True if nobody waits for the call any more. The `ack=` of a claim is dropped when the claim's caller has left.
    cdef Claim claim = (<Settlement>call).next_claim if call.kind == IS_SETTLE else None
    if claim is not None and claim._is_abandoned():
        claim.ack = None
        return True
    return call._is_abandoned()
