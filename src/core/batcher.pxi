# Batcher: holds operations and decides which share a batch.

cdef enum:
    PHASE_ACK = 0
    PHASE_OTHER = 1
    PHASE_PUBLISH = 2
    NO_LANE = -1
    MAX_PIGGYBACKED = 64


@cython.final
cdef class Batcher:
    """A buffer of operations that wait for a free lane.

    Lane 0 carries settlements and claims, the others carry publishes. A single lane carries everything.
    A group with pending operations stays in its lane. If `split_threshold` settlements and claims wait, another lane takes
    some. Then the server handles one request while the callers of the other run. With fewer, a second request costs more.
    A batch ends at `max_rows` rows or `max_size` bytes. After a full disk, `max_rows` is smaller for a few batches.
    An admin operation has its own request, after all earlier operations have ended. Later ones wait for it.
    A claim waits for the earlier operations of its groups if it names them, is held, or precedes an admin operation.
    It fails the operations that `streams` refuses, before any of them gets into a batch.
    """

    cdef readonly int lanes
    cdef readonly Py_ssize_t max_rows
    cdef public Py_ssize_t max_size
    cdef readonly Py_ssize_t split_threshold
    cdef Py_ssize_t usual_rows
    # The error for the new messages that wait when the next batch is made.
    cdef object refusal
    cdef Py_ssize_t limit
    cdef dict group_lanes
    cdef dict last_with_key
    cdef list queues
    cdef OperationQueue shared
    cdef OperationQueue claims
    cdef set dedup_ids
    cdef list in_flight
    cdef list blocked
    cdef set blocked_groups
    cdef bint last_exclusive
    cdef bint barrier
    cdef bint admin_is_running
    cdef long long batch_number
    cdef long long sequence
    cdef Streams streams

    def __init__(self, int lanes, Py_ssize_t max_rows, Py_ssize_t max_size, Py_ssize_t split_threshold=256,
                 Streams streams=None):
        self.streams = Streams() if streams is None else streams
        self.lanes = lanes
        self.max_rows = self.usual_rows = max_rows
        self.split_threshold = split_threshold
        self.max_size = max_size
        self.group_lanes = {}
        self.last_with_key = {}
        self.queues = [OperationQueue() for _ in range(lanes)]
        self.shared = OperationQueue()
        self.claims = OperationQueue()
        self.dedup_ids = set()
        self.in_flight = [None] * lanes
        self.blocked = []
        self.blocked_groups = set()

    cdef bint _has_waiting(self):
        cdef OperationQueue queue
        if self.claims.size() or self.shared.size() or self.blocked:
            return True
        for queue in self.queues:
            if queue.size():
                return True
        return False

    def waiting(self):
        """Count waiting operations."""
        cdef OperationQueue queue
        count = self.shared.size() + self.claims.size() + len(self.blocked)
        for queue in self.queues:
            count += queue.size()
        return count

    def has_work(self, int lane):
        """Return whether `lane` may have work."""
        if self.blocked and lane == 0:
            self._release_blocked()
        if (<OperationQueue>self.queues[lane]).size():
            return True
        if lane == 0 and (self.claims.size() or self._admin_is_next()):
            return True
        return (lane > 0 or self.lanes == 1) and (self.shared.size() > 0 or self._can_help())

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
        cdef Bookmark bookmark = _bookmark_of(rows[0])
        if bookmark is not None:
            bookmark.ready.extend(rows)
            return self._continue_import(bookmark)
        for call in rows:
            self._add(call)
        return 0

    cdef int _continue_import(self, Bookmark bookmark) except -1:
        cdef Transaction chunk = bookmark._next_chunk(self.max_rows, self.max_size)
        return 0 if chunk is None else self._add(chunk)

    cdef int _add(self, Operation call) except -1:
        if self.streams.fences or call.stream is not None:
            self._remove_refused()
            self.streams._forget_fences(call)
            if call._is_abandoned() or self.streams._refuses(call):
                return 0
        self.sequence += 1
        call.sequence = self.sequence
        if self.barrier or call.kind == IS_ADMIN:
            self.barrier = True
            self.blocked.append(call)
        elif self._must_wait(call):
            self._block(call)
        else:
            self._enqueue(call)
        return 0

    cdef int _enqueue(self, Operation call) except -1:
        cdef GroupLane group_lane
        if call.kind == IS_TRANSACTION:
            return self._enqueue_transaction(<Transaction>call)
        if call.kind == IS_CLAIM:
            if (<Claim>call).ack is None:
                self.claims.append(call)
                return 0
            (<Claim>call).ack.sequence = call.sequence
            call = (<Claim>call).ack
        group_lane = self._pin(call, NO_LANE if call.kind == IS_PUBLISH else 0)
        if group_lane.lane == NO_LANE or group_lane.unassigned > 0:
            group_lane.unassigned += 1
            self.shared.append(call)
        else:
            (<OperationQueue>self.queues[group_lane.lane]).append(call)
        return 0

    # -- transactions -------------------------------------------------------------------------------------
    # A transaction spans several groups and uses lane 0. It is blocked until none of them has operations in
    # another lane. Later operations of its groups are blocked behind it.

    cdef int _enqueue_transaction(self, Transaction transaction) except -1:
        for settlement in transaction.settlements:
            self._pin(<Operation>settlement, 0).lane = 0
        for publish in transaction.publishes:
            self._pin(<Operation>publish, 0).lane = 0
        (<OperationQueue>self.queues[0]).append(transaction)
        return 0

    cdef GroupLane _pin(self, Operation call, int lane):
        # Return the `GroupLane` of its group. A new one gets `lane`.
        cdef str group = _group_of(call)
        cdef PyObject* found = PyDict_GetItemWithError(self.group_lanes, group)
        cdef GroupLane group_lane
        if found != NULL:
            group_lane = <GroupLane>found
        else:
            group_lane = GroupLane.__new__(GroupLane)
            group_lane.group = group
            group_lane.lane = lane
            group_lane.count = 0
            group_lane.unassigned = 0
            group_lane.batch_number = 0
            self.group_lanes[group] = group_lane
        group_lane.count += 1
        call.group_lane = group_lane
        # The garbage collector would scan it repeatedly while it waits.
        PyObject_GC_UnTrack(call)
        if call.kind == IS_PUBLISH and (<Publish>call).key is not None:
            self._follow_key(<Publish>call)
        return group_lane

    cdef int _follow_key(self, Publish call) except -1:
        # `if_waiting` looks at all groups, so the order within each group is not enough.
        cdef Publish last = self.last_with_key.get(call.key)
        if last is not None and (last.if_waiting or call.if_waiting) and last.group_lane is not call.group_lane:
            call.follows = last
        self.last_with_key[call.key] = call
        return 0

    cdef bint _would_overtake(self, Publish call) except -1:
        cdef Publish last = call.follows
        return last is not None and last.batch_number not in (-1, self.batch_number) and not last._is_abandoned()

    cdef bint _is_ready(self, Transaction transaction) except -1:
        cdef GroupLane group_lane
        for group in transaction.groups:
            group_lane = self.group_lanes.get(group)
            if group_lane is not None and (group_lane.lane != 0 or group_lane.unassigned > 0):
                return False
        return True

    cdef bint _must_wait(self, Operation call) except -1:
        return (bool(self.blocked_groups) and self._is_blocked(call)) or (
            call.kind == IS_TRANSACTION and not self._is_ready(<Transaction>call))

    cdef bint _is_blocked(self, Operation call) except -1:
        if call.kind == IS_TRANSACTION:
            return not self.blocked_groups.isdisjoint((<Transaction>call).groups)
        if call.kind == IS_CLAIM:
            if (<Claim>call).ack is None:
                return False
            call = (<Claim>call).ack
        group = _group_of(call)
        return group in self.blocked_groups

    cdef int _block(self, Operation call) except -1:
        self.blocked.append(call)
        if call.kind == IS_TRANSACTION:
            self.blocked_groups |= (<Transaction>call).groups
        return 0

    cdef int _release_blocked(self) except -1:
        # Queue the blocked operations that are ready. None overtakes an admin operation.
        cdef list blocked = self.blocked
        cdef Operation call
        if self.admin_is_running:
            return 0
        self.blocked = []
        self.blocked_groups = set()
        self.barrier = False
        for call in blocked:
            if self.barrier or call.kind == IS_ADMIN:
                self.barrier = True
                self.blocked.append(call)
            elif self._must_wait(call):
                self._block(call)
            else:
                self._enqueue(call)
        return 0

    cdef int _unpin_transaction(self, Transaction transaction) except -1:
        for settlement in transaction.settlements:
            self._leave_lane(<Operation>settlement)
        for publish in transaction.publishes:
            self._leave_lane(<Operation>publish)
        return 0

    cdef bint _fill_transaction(self, Batch batch, Transaction transaction) except -1:
        # Return whether it was added. If not, its groups wait for the next batch.
        cdef Settlement settlement
        cdef Publish publish
        cdef GroupLane group_lane
        goes = not (transaction.exclusive and batch.rows)
        for settlement in transaction.settlements:
            group_lane = self._refreshed(settlement.group_lane)
            goes = goes and not group_lane.closed and group_lane.phase <= PHASE_ACK
            goes = goes and settlement.lease.seq not in batch.settled_seqs
        for publish in transaction.publishes:
            group_lane = self._refreshed(publish.group_lane)
            goes = goes and not group_lane.closed and batch.takes_publish(publish)
            goes = goes and (publish.dedup_id is None or publish.dedup_id not in self.dedup_ids)
        if goes:
            batch.add_transaction(transaction)
            self.dedup_ids |= batch.dedup_ids
        for settlement in transaction.settlements:
            self._mark_group(settlement.group_lane, PHASE_ACK if settlement.op == OP_ACK else PHASE_OTHER, goes)
        for publish in transaction.publishes:
            self._mark_group(publish.group_lane, PHASE_PUBLISH, goes)
        return goes

    cdef void _mark_group(self, GroupLane group_lane, int phase, bint goes):
        group_lane.closed = group_lane.closed or not goes
        group_lane.phase = phase

    cdef inline GroupLane _refreshed(self, GroupLane group_lane):
        # Reset what it recorded about an earlier batch.
        if group_lane.batch_number != self.batch_number:
            group_lane.batch_number = self.batch_number
            group_lane.phase = -1
            group_lane.closed = False
            group_lane.other_op = -1
        return group_lane

    # -- admin operations ---------------------------------------------------------------------------------
    # Each has its own request, after all earlier operations have ended. Later ones are blocked until then.

    cdef bint _admin_is_next(self):
        # An admin operation is first in line, and nothing else is queued or in flight.
        return (self.barrier and not self.admin_is_running and (<Operation>self.blocked[0]).kind == IS_ADMIN
                and not self.group_lanes and not self.claims.size() and not any(self.in_flight))

    cdef Batch _take_admin(self):
        cdef AdminOperation call
        cdef Batch batch
        while self._admin_is_next():
            call = self.blocked.pop(0)
            if not call._is_abandoned():
                batch = Batch(0)
                batch.admin = call
                batch.rows = 1
                self.admin_is_running = True
                self.in_flight[0] = batch
                return batch
            self._release_blocked()
        return None

    cdef int _on_admin_step(self, AdminOperation call, bint again) except -1:
        # The operation or a step has ended. Held ones go before the next step.
        self.admin_is_running = False
        self._release_blocked()
        if again:
            self.blocked.insert(0, call)
            self.barrier = True
        return 0

    # -- batches ------------------------------------------------------------------------------------------

    def next_batch(self, int lane):
        """Return a batch for a free lane, or None if it has no work."""
        cdef Batch batch
        if self.refusal is not None:
            self._refuse_new()
        self._remove_refused()
        if self.blocked and lane == 0:
            self._release_blocked()
            batch = self._take_admin()
            if batch is not None:
                return batch
        batch = Batch(lane)
        batch.reserved_runs = MAX_RUNS // 2 if self.claims.size() else 0
        self.batch_number += 1
        # If enough operations wait, lane 0 leaves half of them to another lane.
        halves = (lane == 0 and self.lanes > 1 and not self.blocked
                  and self._count_settling() >= 2 * self.split_threshold and not self._has_helper()
                  and not self._starts_with_run())
        self.limit = min(self.max_rows, ((<OperationQueue>self.queues[0]).size() + 1) // 2) if halves else self.max_rows
        # Exclusive transactions alternate with claims, which cannot share their request.
        cdef bint only_claims = lane == 0 and self.last_exclusive and self.claims.size() > 0
        if not only_claims:
            # Operations left in the lane's own queue may have to precede shared ones of the same group.
            if self._fill(batch, self.queues[lane], False) and not batch.exclusive and self._takes_shared(batch):
                self._fill(batch, self.shared, True)
        if lane == 0:
            # A message that is larger than a request may be refused, so nothing shares its fate.
            if not batch.exclusive and batch.size <= self.max_size:
                self.limit = min(self.max_rows, batch.rows + (self.claims.size() + 1) // 2) if halves else self.max_rows
                self._fill_claims(batch)
            self.last_exclusive = batch.exclusive
        elif batch.size <= self.max_size and self._can_help() and self._take_settlements(batch):
            self._fill_claims(batch)
        if not batch.rows:
            # If no claim can use its turn, the others must not wait for it.
            return self.next_batch(lane) if only_claims else None
        if batch.claim_sets and (self._has_waiting() or any(self.in_flight)):
            batch.first_passed = _first_made(self._unfinished_calls(self.blocked))
        self.in_flight[lane] = batch
        return batch

    # -- settlements and claims in two lanes ----------------------------------------------------------------

    cdef Py_ssize_t _count_settling(self):
        # Count waiting settlements and claims.
        return (<OperationQueue>self.queues[0]).size() + self.claims.size()

    cdef bint _starts_with_run(self):
        # True if the next operation of lane 0 settles a run. All operations of a group use one lane.
        cdef OperationQueue queue = self.queues[0]
        call = queue.items[queue.head] if queue.size() else None
        return type(call) is Settlement and (<Settlement>call).lease._run_id != 0

    cdef bint _has_helper(self):
        # True if another lane has settlements or claims in flight.
        cdef Py_ssize_t lane
        cdef Batch batch
        for lane in range(1, self.lanes):
            batch = self.in_flight[lane]
            if batch is not None and (batch.acks or batch.others or batch.claim_sets):
                return True
        return False

    cdef bint _can_help(self):
        return (self.lanes > 1 and self._count_settling() >= self.split_threshold and self.in_flight[0] is not None
                and not (<Batch>self.in_flight[0]).exclusive and not self.blocked and not self._has_helper())

    cdef bint _take_settlements(self, Batch batch) except -1:
        # Take settlements whose group has no other operations. Return True if none remain.
        cdef OperationQueue queue = self.queues[0]
        cdef list kept = []
        cdef Py_ssize_t at = queue.head, end = len(queue.items)
        cdef Operation call
        while at < end:
            call = <Operation>queue.items[at]
            if (call.kind != IS_SETTLE or call.group_lane.count > 1 or call.group_lane.unassigned > 0 or call._is_abandoned()
                    or ((<Settlement>call).next_claim is not None and (<Settlement>call).next_claim._is_abandoned())):
                kept.append(call)
            elif self._is_full(batch, (<Settlement>call)._size()):
                break
            elif self._try_add(batch, call, self._refreshed(call.group_lane)):
                call.group_lane.lane = batch.lane
            else:
                kept.append(call)
            at += 1
        empty = at == end and not kept
        queue.cut(at, kept)
        return empty

    # -- how batches end ------------------------------------------------------------------------------------

    def unfinished(self, int lane):
        """Return the last batch taken for `lane`, or None once it is finished or put back."""
        return self.in_flight[lane]

    def separate(self, Batch batch not None, error):
        """Requeue a refused batch, so that each call that may have caused the error gets its own request.

        Return False if that would change nothing. Then the error is for all calls of the batch.
        """
        cdef Transaction one
        blamed = batch.blamed(error)
        for one in blamed:
            one.exclusive = True
        if blamed:
            self.put_back(batch)
        return bool(blamed)

    def make_room(self, Batch batch not None, error):
        """Requeue a batch that did not fit on the disk, so that a smaller one follows, or one without new messages.

        Return False if that would not help. Then the error is for all calls of the batch.
        """
        cdef Py_ssize_t new = batch.new_rows
        if not (isinstance(error, DiskError) and error.is_full):
            return False
        # Messages of streams may wait for room, but not ahead of the calls that would make it.
        holds_up = new > 0 and (new < batch.rows or not all(map(_is_new, self._waiting_calls())))
        is_final = error.is_refusal and new > 0 and (holds_up or batch.stream_calls < new)
        if is_final or not self._reduce(batch):
            if not holds_up:
                return False
            self.refusal = error
        self.put_back(batch)
        return True

    cdef bint _reduce(self, Batch batch) except -1:
        # Let the calls of a batch do less at once. Return False if they cannot.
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
                # Each claim starts at its own limit again, and each attempt fills the disk. So take larger steps.
                claim.limit = max(1, claim.limit // 4)
                claim.runs, claim.depth = min(claim.runs, claim.limit), min(claim.depth, claim.limit)
        return is_smaller

    cdef int _refuse_new(self) except -1:
        # This includes those that have arrived meanwhile. A caller that retries at once would spoil each batch.
        cdef Operation call
        error, self.refusal = self.refusal, None
        for call in sorted(filter(_is_new, (<OperationQueue>self.queues[0]).to_list() + self.shared.to_list()),
                           key=_sequence_of):
            call._fail(_copy(error))
        self.streams.has_news = True
        return 0

    def put_back(self, Batch batch not None):
        """Requeue a batch that was not applied, in its lane and ahead of all later operations."""
        cdef OperationQueue queue = self.queues[batch.lane]
        cdef ClaimSet claim_set
        cdef Claim claim
        cdef Operation call
        cdef Transaction one
        cdef list kept = [], too_large = []
        for call in batch.acks + batch.others + batch.publishes:
            call.is_sent = False
            if not call.in_transaction:
                kept.append(call)
        for one in batch.transactions:
            is_large = one.size > self.max_size or len(one) > self.max_rows
            (too_large if one.stream is not None and is_large and len(one) > 1 else kept).append(one)
        queue.cut(queue.head, sorted(kept, key=_sequence_of))
        claims = [claim for claim_set in batch.claim_sets for claim in claim_set.claims if claim.ack is None]
        self.claims.cut(self.claims.head, claims)
        self.dedup_ids -= batch.dedup_ids
        self.in_flight[batch.lane] = None
        batch.acks, batch.others, batch.publishes, batch.transactions, batch.claim_sets = [], [], [], [], []
        batch.dedup_ids = set()
        if batch.admin is not None:
            self.admin_is_running = False
            self.blocked.insert(0, batch.admin)
        for one in too_large:
            self._unpin_transaction(one)
            _bookmark_of(one)._take_back_chunk()
            self._continue_import(_bookmark_of(one))
        self.streams.has_news = True
        self._remove_refused()

    cdef bint _takes_shared(self, Batch batch):
        # A few publishes may join settlements and claims, which saves a commit.
        return batch.lane > 0 or self.lanes == 1 or (
            self.shared.size() <= MAX_PIGGYBACKED and (batch.rows > 0 or self.claims.size() > 0))

    cdef bint _is_full(self, Batch batch, Py_ssize_t size):
        return batch.rows >= self.limit or (batch.rows > 0 and batch.size + size > self.max_size)

    cdef bint _would_split_run(self, Batch batch, list items, Py_ssize_t at) except -1:
        # True if the settlements of a whole run begin at this position, and only the next batch has room for all of them.
        # A run that is acknowledged in two requests costs several times as much.
        cdef Settlement first = items[at]
        cdef SharedExpiry term = first.lease._term
        if not batch.rows or term is None or first.lease._place or at + term.length > len(items):
            return False
        last = items[at + term.length - 1]
        return type(last) is Settlement and (<Settlement>last).lease._term is term and (
            batch.rows + term.length > self.limit or batch.size + term.length * first._size() > self.max_size)

    cdef bint _has_no_room(self, Batch batch, Transaction transaction):
        return batch.rows + len(transaction) > self.max_rows or batch.size + transaction.size > self.max_size

    cdef bint _fill(self, Batch batch, OperationQueue queue, bint shared) except -1:
        # Return whether the whole queue was read.
        cdef list items = queue.items, kept = []
        cdef Py_ssize_t at = queue.head, end = len(items), size
        cdef Operation call
        cdef GroupLane group_lane
        # Spread groups over the lanes. Otherwise the first lane takes a part of each and blocks the rest.
        cdef bint is_hashed = shared and batch.lane > 0 and self.lanes > 2 and end - at >= self.split_threshold
        while at < end:
            _preload_operations(items, at)
            call = <Operation>items[at]
            if call.kind == IS_TRANSACTION:
                if call._is_abandoned():
                    self._unpin_transaction(<Transaction>call)
                elif batch.rows and self._has_no_room(batch, <Transaction>call):
                    break
                elif not self._fill_transaction(batch, <Transaction>call):
                    kept.append(call)
                at += 1
                if batch.exclusive:
                    break
                continue
            size = (<Publish>call).size if call.kind == IS_PUBLISH else (<Settlement>call)._size()
            if self._is_full(batch, size) or (call.kind == IS_SETTLE and self._would_split_run(batch, items, at)):
                break
            group_lane = call.group_lane
            at += 1
            if shared:
                group_lane.unassigned -= 1
                if group_lane.lane == NO_LANE:
                    group_lane.lane = self._hashed_lane(call) if is_hashed else batch.lane
                if group_lane.lane != batch.lane:
                    (<OperationQueue>self.queues[group_lane.lane]).append(call)
                    continue
            if _is_unwanted(call):
                self._leave_lane(call)
            elif not self._try_add(batch, call, self._refreshed(group_lane)):
                group_lane.closed = True
                if shared:
                    # Keep it behind its group, which uses the lane's own queue from now on.
                    (<OperationQueue>self.queues[batch.lane]).append(call)
                else:
                    kept.append(call)
        queue.cut(at, kept)
        return at == end

    cdef int _hashed_lane(self, Operation call) except -1:
        # Return the lane of a group for when many publishes wait. Those that may follow each other share one.
        cdef GroupLane group_lane = call.group_lane
        if call.kind == IS_PUBLISH and (<Publish>call).if_waiting:
            return 1
        return <int>(1 + <size_t><Py_ssize_t>hash(group_lane.group) % <size_t>(self.lanes - 1))

    cdef bint _try_add(self, Batch batch, Operation call, GroupLane group_lane) except -1:
        # The operations of a group take effect in the order they were made. But a batch applies acks first, then
        # other settlements, then publishes. An operation that this would reorder waits for the next batch, with
        # all later ones of its group.
        cdef Publish publish
        if group_lane.closed:
            return False
        if call.kind == IS_SETTLE:
            return self._try_add_settlement(batch, <Settlement>call, group_lane)
        publish = <Publish>call
        # Only one publish per dedup id may be in flight over all lanes. The first one wins.
        if publish.dedup_id is not None and publish.dedup_id in self.dedup_ids:
            return False
        if not batch.takes_publish(publish) or self._would_overtake(publish):
            return False
        publish.batch_number = self.batch_number
        batch.add_publish(publish, group_lane.phase == PHASE_PUBLISH)
        if publish.dedup_id is not None:
            self.dedup_ids.add(publish.dedup_id)
        group_lane.phase = PHASE_PUBLISH
        return True

    cdef bint _try_add_settlement(self, Batch batch, Settlement call, GroupLane group_lane) except -1:
        cdef int phase = PHASE_ACK if call.op == OP_ACK else PHASE_OTHER
        if phase < group_lane.phase or call.lease.seq in batch.settled_seqs:
            return False
        if phase == PHASE_OTHER and group_lane.phase == PHASE_OTHER and not _can_merge(call, group_lane):
            return False
        if call.next_claim is not None and not batch.add_claim(call.next_claim):
            return False
        batch.add_settle(call)
        group_lane.phase = phase
        if phase == PHASE_OTHER:
            group_lane.other_op = call.op
            group_lane.other_token = call.lease.token
            group_lane.other_many = <PyObject*>call.many
        return True

    cdef int _fill_claims(self, Batch batch) except -1:
        cdef Py_ssize_t at = self.claims.head, end = len(self.claims.items)
        cdef list kept = []
        cdef Claim call
        cdef Unfinished others = None
        while at < end:
            call = <Claim>self.claims.items[at]
            if batch.rows >= self.limit:
                break
            at += 1
            if call._is_abandoned():
                continue
            if call.is_held or (not call.may_overtake and (self.barrier or call._names_groups())):
                if others is None:
                    others = Unfinished(self._unfinished_calls(self._blocked_before_admin()))
                if others._precede(call):
                    call.is_held = True
                    kept.append(call)
                    continue
            if not batch.add_claim(call):
                kept.append(call)
        self.claims.cut(at, kept)
        return 0

    cdef list _blocked_before_admin(self):
        # An admin operation waits for the queued claims. So they must wait neither for it nor for what it blocks.
        for at, call in enumerate(self.blocked):
            if (<Operation>call).kind == IS_ADMIN:
                return self.blocked[:at]
        return self.blocked

    def unfinished_calls(self):
        """Return the operations that wait or are in flight."""
        return Unfinished(self._unfinished_calls(self.blocked))

    cdef list _unfinished_calls(self, list blocked):
        cdef list calls = blocked + self.shared.to_list()
        for queue, batch in zip(self.queues, self.in_flight):
            calls += (<OperationQueue>queue).to_list()
            if batch is not None:
                calls += batch.calls()
        return calls

    def finish(self, Batch batch not None):
        """End a batch, whatever its result. Its groups may now change lanes."""
        cdef Operation call
        for call in batch.acks:
            self._leave_lane(call)
        for call in batch.others:
            self._leave_lane(call)
        for call in batch.publishes:
            self._leave_lane(call)
        if batch.dedup_ids:
            self.dedup_ids -= batch.dedup_ids
        if self.in_flight[batch.lane] is batch:
            self.in_flight[batch.lane] = None
            if batch.outcome is not None:
                self.max_rows = min(self.usual_rows, 2 * self.max_rows)
            if batch.admin is not None:
                self._on_admin_step(batch.admin, batch.admin.has_more_steps and not batch.admin._is_abandoned())
            for call in batch.transactions:
                if call.stream is not None:
                    _bookmark_of(call)._on_chunk_ended()
                    self._continue_import(_bookmark_of(call))
        self._remove_refused()

    cdef int _leave_lane(self, Operation call) except -1:
        cdef GroupLane group_lane = call.group_lane
        if call.stream is None:
            call._track()
        group_lane.count -= 1
        if group_lane.count == 0:
            del self.group_lanes[group_lane.group]
        if call.kind == IS_PUBLISH and (<Publish>call).key is not None:
            self._leave_key(<Publish>call)
        return 0

    cdef int _leave_key(self, Publish call) except -1:
        call.follows, call.batch_number = None, -1
        if self.last_with_key.get(call.key) is call:
            del self.last_with_key[call.key]
        return 0

    def drain(self):
        """Remove and return all waiting operations (a tied claim as its settlement)."""
        cdef OperationQueue queue
        cdef Operation call
        found = self.shared.take_all()
        for call in found:
            self._unbind(call, True)
        for queue in self.queues:
            rest = queue.take_all()
            for call in rest:
                self._unbind(call, False)
            found += rest
        found += self.claims.take_all() + self.blocked
        self.blocked = []
        self.blocked_groups = set()
        self.barrier = self.admin_is_running
        return found

    def abort(self):
        """Remove and return all operations, both waiting and in flight."""
        found = self.drain()
        for batch in self.in_flight:
            if batch is not None:
                found += (<Batch>batch).calls()
                self.finish(batch)
        return found

    def expire(self, double now, double default_deadline=-INFINITY, double grace=-INFINITY):
        """Remove and return waiting operations whose deadline has passed. They were not applied.

        Those without a deadline get `default_deadline`. No message expires before `grace`.
        """
        cdef Operation call
        self._remove_refused()
        found = set()
        for call in self._waiting_calls():
            call._set_deadline(default_deadline)
            if call._is_late(now, grace):
                found.add(call)
        return self._remove(found)

    def reject_late(self, double now, error):
        """Fail the waiting operations whose deadline has passed. No signal can interrupt this and lose one."""
        cdef Operation call
        for call in self.expire(now):
            call._awaited()._fail(_copy(error))

    def set_deadlines(self, double deadline):
        """Give a deadline to the waiting operations without one, except those of streams."""
        cdef Operation call
        for call in self._waiting_calls():
            if call.stream is None and not -INFINITY < call.deadline < INFINITY:
                call.deadline = deadline

    cdef int _remove_refused(self) except -1:
        # Fail the calls that were given up or are behind a fence. Each failure may stop further calls.
        cdef Operation call
        while self.streams.has_news:
            self.streams.has_news = False
            self._remove({call for call in self._waiting_calls() if _is_unwanted(call) or self.streams._refuses(call)})
        return 0

    cdef list _waiting_calls(self):
        cdef OperationQueue queue
        cdef list found = []
        for queue in (self.shared, self.claims, *self.queues):
            found += queue.to_list()
        return found + self.blocked

    cdef list _remove(self, set calls):
        # Remove these waiting operations, and return them in the order of the queues.
        cdef OperationQueue queue
        cdef list found = [], kept
        if not calls:
            return found
        for queue in (self.shared, self.claims, *self.queues):
            kept = []
            for call in queue.to_list():
                if call in calls:
                    found.append(call)
                    self._unbind(call, queue is self.shared)
                else:
                    kept.append(call)
            queue.cut(len(queue.items), kept)
        if not calls.isdisjoint(self.blocked):
            found += [call for call in self.blocked if call in calls]
            self.blocked = [call for call in self.blocked if call not in calls]
            self._release_blocked()
        return found

    cdef int _unbind(self, Operation call, bint shared) except -1:
        if call.kind == IS_CLAIM:
            return 0
        if call.kind == IS_TRANSACTION:
            return self._unpin_transaction(<Transaction>call)
        if shared:
            call.group_lane.unassigned -= 1
        return self._leave_lane(call)


cdef bint _can_merge(Settlement call, GroupLane other):
    # Two settlements of a run can share a batch if both extend or both dead-letter. So can the parts of one call that
    # returns several messages. The first part returns the rest of the run too, but the others do not count as lost.
    if call.op != other.other_op or not call.lease._run_id or call.lease.token != other.other_token:
        return False
    return call.op == OP_EXTEND or call.op == OP_DEAD or (call.many is not None and <PyObject*>call.many == other.other_many)


cdef bint _is_unwanted(Operation call) except -1:
    # True if its caller has left. A settlement ends with the claim that it belongs to.
    cdef Claim claim = (<Settlement>call).next_claim if call.kind == IS_SETTLE else None
    if claim is not None and claim._is_abandoned():
        claim.ack = None
        return True
    return call._is_abandoned()


cdef Bookmark _bookmark_of(Operation row):
    return (<RowStream?>row.stream).bookmark


def _is_new(Operation call):
    # True if it adds messages, and finishes none.
    return call.kind == IS_PUBLISH or (call.kind == IS_TRANSACTION and (<Transaction>call)._is_new())


def _sequence_of(Operation call):
    return call.sequence


cdef str _group_of(Operation call):
    return (<Publish>call).group if call.kind == IS_PUBLISH else (<Settlement>call).lease.group_id
