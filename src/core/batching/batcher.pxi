# Batcher: the way of operations through batches, until they end or wait again.

cdef enum:
    # If nothing is in flight and this many callers wait, their calls are split into two requests. The server can then apply one
    # request while the client runs the callers of the other. For fewer callers, the second request costs more than it saves.
    MIN_HALVED = 512


@cython.final
cdef class Batcher:
    """Turns operations into one sequence of batches. Each must be applied only after those that were taken before it.

    If a batch is not applied, all later ones must be put back before the next one is taken.

    An admin operation has its own request, after all earlier operations have ended. Later ones wait for it.
    The operations that `streams` refuses fail before they get into a batch.

    Args:
        max_rows, max_size: the rows and bytes of a batch. After a full disk, `max_rows` is smaller for a few batches.
        overlaps: several batches can be in flight, as on rqlite.
    """

    cdef readonly Py_ssize_t max_rows
    cdef Py_ssize_t usual_rows
    cdef bint overlaps
    cdef Streams streams
    cdef WaitingCalls calls
    cdef list in_flight
    cdef long long sequence
    # After a batch did not fit on the disk, the error with which `next_batch` fails all waiting new messages. Otherwise None.
    cdef object refusal
    # The last batch was a transaction that went alone. The next one leaves out risky transactions (see `BatchFiller`) if other
    # calls wait, so that a series of them cannot hold up those calls.
    cdef bint was_exclusive
    # A risky transaction has rolled a batch back. Until the next batch ends, the other calls go first. Otherwise a caller who
    # always fails could starve them (tests/model/test_pipeline.py, test_a_caller_who_always_fails_leaves_an_import_its_rate).
    cdef bint was_rolled_back
    # The last batch with risky transactions has failed, so nothing is sent behind the next such batch until its reply is there.
    cdef bint expects_rollback

    def __init__(self, Py_ssize_t max_rows, Py_ssize_t max_size, *, bint overlaps=False, Streams streams=None):
        self.max_rows = self.usual_rows = max_rows
        self.overlaps = overlaps
        self.streams = Streams() if streams is None else streams
        self.calls = WaitingCalls(max_rows, max_size)
        self.in_flight = []

    @property
    def max_size(self):
        """The bytes of a batch. A dispatcher keeps them up to date."""
        return self.calls.max_size

    @max_size.setter
    def max_size(self, Py_ssize_t size):
        self.calls.max_size = size

    cpdef Py_ssize_t waiting(self):
        """Count waiting operations."""
        return self.calls.queued() + len(self.calls.blocked)

    def add(self, Operation call not None):
        """Add an operation behind the earlier ones of its group."""
        self._add(call)

    def take_in(self, arrived):
        """Move all operations of a deque here, and the lists that a `RowStream` has handed over.

        No signal can interrupt this C code, so no operation is lost on the way.
        """
        while arrived:
            entry = arrived.popleft()
            if type(entry) is list:
                self._add_rows(entry)
            else:
                self._add(entry)

    cdef int _add_rows(self, list rows) except -1:
        for call in rows:
            self._add(call)
        return 0

    cdef int _add(self, Operation call) except -1:
        if self.streams.fences or call.stream is not None:
            self._remove_refused()
            if self.streams.lifted:
                # Keep the fences that could stop a publish in flight. If its batch is put back, that publish is checked again,
                # and would be sent behind the failed message of its group if the fence were gone.
                self.streams._forget_fences(min([call.made] + [(<Batch>one).first_made for one in self.in_flight]))
            if call._is_abandoned() or self.streams._refuses(call):
                return 0
        self.sequence += 1
        call.sequence = self.sequence
        return self.calls.add(call)

    # -- how batches begin ----------------------------------------------------------------------------------

    def next_batch(self):
        """Return the next batch, or None if no operation can go now."""
        cdef Batch batch = None
        if self.refusal is not None:
            self._refuse_new()
        self._remove_refused()
        if self.in_flight and self._will_likely_fail(self.in_flight[-1]):
            # If the last batch in flight is rolled back, the database refuses all behind it. Their calls would only lose time
            # by waiting for that refusal.
            return None
        while True:
            if self.calls.queued():
                batch = self._fill()
            if batch is not None or self.calls.queued() or self.in_flight or not self.calls.blocked:
                break
            batch = self._take_admin()
        if batch is not None:
            batch.is_followed = self.calls.queued() > 0
            self.in_flight.append(batch)
        return batch

    def lone_batch(self, Operation call not None):
        """Return a batch of one publish, settlement or claim, or None if it has to respect other calls.

        This changes nothing in the batcher, so any thread may call it.
        """
        cdef Batch batch
        if self.in_flight or self.waiting() or self.streams.active or self.streams.fences:
            return None
        batch = Batch()
        if call.kind == IS_PUBLISH:
            batch.add_publish(<Publish>call)
        elif call.kind == IS_SETTLE:
            batch.add_settle(<Settlement>call)
        elif call.kind == IS_CLAIM:
            batch.add_claim(<Claim>call)
            if (<Claim>call).ack is not None:
                batch.add_settle((<Claim>call).ack)
        return batch if batch.rows else None

    def adopt(self, Batch batch not None):
        """Count a `lone_batch` as in flight. Its calls have no sequence, so they precede all others."""
        for call in batch.acks + batch.others + batch.publishes:
            self.calls._join_group(call)
        self.in_flight.append(batch)

    cdef bint _will_likely_fail(self, Batch batch) except -1:
        return batch.is_blamed() or (self.expects_rollback and batch.risky > 0)

    cdef Batch _fill(self):
        cdef Batch batch
        cdef BatchFiller filler = BatchFiller.__new__(BatchFiller)
        filler.waiting, filler.max_rows, filler.max_size = self.calls, self._next_rows(), self.calls.max_size
        cdef bint skips_risky = self.was_exclusive or self.was_rolled_back
        batch = filler.fill(skips_risky)
        if batch is None and skips_risky:
            batch = filler.fill(False)
        if batch is not None:
            if self.overlaps:
                batch.sort_by_group()
            self.was_exclusive = batch.exclusive
            if batch.claim_sets and self.waiting():
                batch.first_passed = _first_made(self.calls.writes() + self.calls.blocked)
        return batch

    cdef Py_ssize_t _next_rows(self) except -1:
        cdef Operation call
        cdef Py_ssize_t callers = 0, count = self.calls.queued()
        if not self.overlaps or self.in_flight or not MIN_HALVED <= count < 2 * self.max_rows:
            return self.max_rows
        for call in self.calls.to_list():
            callers += call.stream is None and call._awaited().future is not None
            count += call._awaited() is not call
        return min(self.max_rows, (count + 1) // 2) if callers >= MIN_HALVED else self.max_rows

    cdef Batch _take_admin(self):
        cdef AdminOperation call = self.calls.blocked.pop(0)
        cdef Batch batch
        if call._is_abandoned():
            self.calls.unblock()
            return None
        batch = Batch()
        batch.admin, batch.rows = call, 1
        self.calls.is_operating = True
        return batch

    # -- how batches end ------------------------------------------------------------------------------------

    def unfinished(self):
        """Return the first batch that is neither finished nor put back, or None."""
        return self.in_flight[0] if self.in_flight else None

    def finish(self, Batch batch not None):
        """End a batch, whatever its result. After `put_back`, it changes nothing."""
        if batch in self.in_flight:
            self.in_flight.remove(batch)
            for calls in (batch.acks, batch.others, batch.publishes):
                for call in <list>calls:
                    self.calls.leave_group(<Operation>call)
            if batch.outcome is not None:
                self.max_rows = min(self.usual_rows, 2 * self.max_rows)
            self.was_rolled_back = batch.outcome is None and batch.risky > 0
            if batch.risky:
                self.expects_rollback = self.was_rolled_back
            if batch.admin is not None:
                # The calls that waited behind the admin operation go before its next step. Otherwise a long one, such as a
                # purge, would block them until it ends.
                self.calls.is_operating = False
                self.calls.unblock()
                if batch.admin.has_more_steps and not batch.admin._is_abandoned():
                    self.calls.blocked.insert(0, batch.admin)
        self._remove_refused()

    def put_back(self, Batch batch not None):
        """Requeue a batch that was not applied, ahead of all later operations."""
        cdef ClaimSet claim_set
        cdef Claim claim
        cdef Operation call
        cdef list writes = [call for call in batch.transactions if call.stream is None]
        for call in batch.acks + batch.others + batch.publishes:
            call.is_sent = False
            if not call.in_transaction or _is_import_row(call):
                writes.append(call)
        self.calls.put_back(writes, [claim for claim_set in batch.claim_sets for claim in claim_set.claims if claim.ack is None])
        self.in_flight.remove(batch)
        batch.acks, batch.others, batch.publishes, batch.transactions, batch.claim_sets = [], [], [], [], []
        if batch.admin is not None:
            self.calls.is_operating = False
            self.calls.blocked.insert(0, batch.admin)
        self.streams.has_news = True
        self._remove_refused()

    def separate(self, Batch batch not None, error):
        """Requeue a refused batch, so that each call that has caused the error gets its own request.

        If the error names no call, the risky transactions are sent in halves until one is left.
        Return False if that would change nothing. Then the error is for all calls of the batch.
        """
        if not batch.separate(error):
            return False
        self.was_rolled_back = self.expects_rollback = True
        self.put_back(batch)
        return True

    def make_room(self, Batch batch not None, error):
        """Requeue a batch that did not fit on the disk, so that a smaller one follows, or one without new messages.

        Return False if that would not help. Then the error is for all calls of the batch.
        """
        cdef Py_ssize_t new = batch.new_rows
        if not (isinstance(error, DiskError) and error.is_full):
            return False
        # The messages of a stream may wait until the disk has room. But new messages must fail if they hold up other calls,
        # such as the acks that would free the space.
        holds_up = new > 0 and (new < batch.rows or not all(map(_is_new, self.calls.to_list())))
        is_final = error.is_refusal and new > 0 and (holds_up or batch.stream_calls < new)
        if is_final or not self._reduce(batch):
            if not holds_up:
                return False
            self.refusal = error
        self.put_back(batch)
        return True

    cdef bint _reduce(self, Batch batch) except -1:
        # Make the next attempt at these calls smaller, after a full disk. Return False if it cannot get any smaller.
        cdef Py_ssize_t rows = min(self.max_rows, batch.rows)
        cdef bint is_smaller = rows > 1
        cdef ClaimSet claim_set
        cdef Claim claim
        if batch.admin is not None:
            is_smaller = batch.admin.step > 1
            batch.admin.step = max(1, batch.admin.step // 2)
        if rows > 1:
            self.max_rows = rows // 2
        for claim_set in batch.claim_sets:
            for claim in claim_set.claims:
                is_smaller = is_smaller or claim.limit > 1
                # Divide by 4 instead of 2. Unlike `max_rows`, a lower limit ends with its claim. So each new claim repeats
                # these attempts, and each attempt fills the disk.
                claim.limit = max(1, claim.limit // 4)
                claim.runs, claim.depth = min(claim.runs, claim.limit), min(claim.depth, claim.limit)
        return is_smaller

    cdef int _refuse_new(self) except -1:
        # Fail all waiting calls that only add messages, also those that arrived after the disk was found full. Otherwise a
        # caller that retries at once would get into each batch, and make it fail again.
        cdef Operation call
        error, self.refusal = self.refusal, None
        for call in sorted(filter(_is_new, self.calls.writes()), key=_sequence_of):
            call._fail(_copy(error))
        self.streams.has_news = True
        return 0

    # -- waiting operations ---------------------------------------------------------------------------------

    def unfinished_calls(self):
        """Return the operations that wait or are in flight."""
        return Unfinished(self.calls.to_list() + [call for batch in self.in_flight for call in batch.calls()])

    def drain(self):
        """Remove and return all waiting operations (a tied claim as its settlement)."""
        return self.calls.remove(set(self.calls.to_list()))

    def abort(self):
        """Remove and return all operations, both waiting and in flight."""
        found = self.drain()
        for batch in self.in_flight.copy():
            found += batch.calls()
            self.finish(batch)
        return found

    def expire(self, double now, double default_deadline=-INFINITY, double grace=-INFINITY):
        """Remove and return waiting operations whose deadline has passed. They were not applied.

        Those without a deadline get `default_deadline`. No message expires before `grace`.
        """
        cdef Operation call
        self._remove_refused()
        found = set()
        for call in self.calls.to_list():
            _set_deadline_unless_started(call, default_deadline)
            if call._is_late(now, grace):
                found.add(call)
        return self.calls.remove(found)

    def reject_late(self, double now, error):
        """Fail the waiting operations whose deadline has passed. No signal can interrupt this and lose one."""
        cdef Operation call
        for call in self.expire(now):
            call._awaited()._fail(_copy(error))

    def set_deadlines(self, double deadline):
        """Give a deadline to the waiting operations without one, except those of streams."""
        cdef Operation call
        for call in self.calls.to_list():
            _set_deadline_unless_limited(call, deadline)

    cdef int _remove_refused(self) except -1:
        # Fail the waiting calls that their stream has given up, or that are behind a fence. Each failure can set a new fence,
        # so repeat until nothing changes.
        cdef Operation call
        while self.streams.has_news:
            self.streams.has_news = False
            self.calls.remove({call for call in self.calls.to_list() if _is_unwanted(call) or self.streams._refuses(call)})
        return 0


def _is_new(Operation call):
    # True if it adds messages, and finishes none.
    return call.kind == IS_PUBLISH or (call.kind == IS_TRANSACTION and (<Transaction>call)._is_new())
