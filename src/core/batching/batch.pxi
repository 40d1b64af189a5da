# Batch: operations that share a request. It makes the request, and gives each operation its result from the reply.

MAX_CLAIM_SETS = 8
# A claim set holds the claims that can share their statements. Each claim of runs needs a set of its own. Those sets have this
# limit, and do not count for MAX_CLAIM_SETS.
MAX_RUNS = 16
# A publish writes to another page of the index for each group. rqlite keeps SQLite's default cache of about 500 pages
# (SQLITE_DEFAULT_CACHE_SIZE in SQLite's source). With more groups than this in a batch, see `Batch.sort_by_group`.
MAX_CACHED_GROUPS = 400

cdef long long _listings = 0


@cython.final
cdef class ReplySummary:
    """What a reply says besides the results of operations.

    Attributes:
        claimable_priority: the highest priority that may have work, or -1.
        published_priority: the same after a batch of publishes only, when `claimable_priority` is None.
        empty_claims: the claims that found nothing.
        exhausted_priorities: the min_priority of the claims that got less than they wanted.
        to_unclaim: the leases that no caller takes.
        claims_with_lost_ack: the claims whose `ack=` lease was lost.
        stale_leases: pairs of a claim and its leases, which lost time in a resend.
        next_step: an admin operation with steps left, or None.
        timer_due: somebody must run the queue's timers.
        has_claimed: a claim has found a message.
    """

    cdef readonly double t
    cdef readonly object claimable_priority
    cdef readonly object published_priority
    cdef readonly list empty_claims
    cdef readonly list exhausted_priorities
    cdef readonly list to_unclaim
    cdef readonly list claims_with_lost_ack
    cdef readonly list stale_leases
    cdef readonly AdminOperation next_step
    cdef readonly bint timer_due
    cdef readonly bint has_claimed

    def __init__(self):
        self.empty_claims = []
        self.exhausted_priorities = []
        self.to_unclaim = []
        self.claims_with_lost_ack = []
        self.stale_leases = []


@cython.final
cdef class Batch:
    """A request with settlements, publishes and claims, in this order, or with one admin operation.

    Attributes:
        since: when the database last made progress for it, on the dispatcher's clock.
        first_passed: the lowest `made` among the calls that were left waiting, and that its claims may therefore overtake.
        is_followed: whether other calls were left waiting when it was made.
    """

    cdef readonly Py_ssize_t rows
    cdef readonly Py_ssize_t size
    cdef list acks
    # Settlements other than acks.
    cdef list others
    cdef list publishes
    cdef list claim_sets
    cdef Py_ssize_t runs
    cdef Py_ssize_t reserved_runs
    cdef list transactions
    # How many of the transactions can roll the request back.
    cdef Py_ssize_t risky
    cdef readonly bint exclusive
    cdef readonly AdminOperation admin
    # The seqs of its settlements. `settles` builds the set only when it gets a seq that is not above `highest_settled`, because
    # rising seqs cannot repeat.
    cdef set settled_seqs
    cdef long long highest_settled
    cdef set dedup_ids
    cdef dict publish_groups
    cdef bint has_options
    cdef public object cleanup_priority
    cdef readonly ReplySummary outcome
    cdef bint has_dependents
    cdef public double since
    cdef readonly long long first_passed
    cdef readonly bint is_followed
    # The lowest `Operation.made` among its publishes.
    cdef long long first_made

    def __cinit__(self):
        self.first_passed = self.first_made = LLONG_MAX
        self.acks = []
        self.others = []
        self.publishes = []
        self.claim_sets = []
        self.transactions = []
        self.dedup_ids = set()
        self.publish_groups = {}

    def __len__(self):
        return self.rows

    @property
    def claims_only(self):
        """True if the batch neither settles nor publishes in the queue."""
        return not (self.acks or self.others or self.publishes) and self.admin is None

    @property
    def notifies(self):
        """The keys of other queues and of user tables that the batch publishes to (set)."""
        cdef Transaction one
        return {key for one in self.transactions for key in one.notifies}

    @property
    def new_rows(self):
        """How many of its rows add a message to any queue or table, except as the follow-up of a settlement."""
        cdef Transaction one
        cdef Py_ssize_t count = len(self.publishes)
        for one in self.transactions:
            count += (len(one) if one._is_new() else 0) - len(one.publishes)
        return count

    @property
    def adds_messages(self):
        """True if it has new messages or follow-ups."""
        cdef Transaction one
        return bool(self.publishes) or any([one.notifies for one in self.transactions])

    def calls(self):
        """Return the operations of the batch. A claim stands for itself and its `ack=`."""
        cdef Settlement settle
        found = [settle for settle in self.acks if settle.next_claim is None] + self.others + self.publishes
        for claim_set in self.claim_sets:
            found += (<ClaimSet>claim_set).claims
        if self.admin is not None:
            found.append(self.admin)
        return found + [one for one in self.transactions if (<Transaction>one)._has_own_result()]

    cdef Transaction _table_transaction(self):
        # Return the exclusive transaction on a user table, or None.
        cdef Transaction transaction
        if self.exclusive and self.transactions:
            transaction = self.transactions[0]
            if transaction.reader is not None:
                return transaction
        return None

    def reject(self, error):
        """End all operations after an error. Each caller gets its own copy, because raising it adds a traceback.

        A known dedup id returns the seq of the first message. After a refused transaction, only the acks that were lost
        or out of order fail.
        """
        cdef Operation call
        cdef Publish publish
        cdef Settlement ack
        if isinstance(error, DuplicateMessage):
            for publish in self.publishes:
                if publish.dedup_id in error.seqs:
                    publish._succeed(error.seqs[publish.dedup_id])
                else:
                    publish._fail(InvalidMessage(
                        "some messages were published before and others were not; with with_statements=, all messages "
                        "must be new, or all of them the same as before; nothing was applied", "dedup_id"))
            return
        if isinstance(error, TransactionRefused):
            if self._table_transaction() is not None:
                self._table_transaction()._fail(self._table_transaction().reader.lost)
            for ack in self.acks:
                if error.lost is None or ack.position in error.lost:
                    ack._fail_lost()
                elif not error.lost and ack.lease._run_id:
                    # No lease was lost, so the acks of a run were out of order.
                    ack._fail_lost(True)
                else:
                    ack._succeed(None)
            for dead in self.others:
                (<Settlement>dead)._fail_lost()
            return
        for call in self.calls():
            if not call._is_abandoned():
                call._fail(_copy(error))
            elif call.kind == IS_CLAIM:
                (<Claim>call).ack = None

    cdef bint separate(self, error) except -1:
        # After this error has rolled the batch back, mark the transactions that may have caused it, so that their next requests
        # do not fail other calls again. Return False if sending the calls apart would change nothing.
        cdef Transaction one
        cdef list others = [one for one in self.transactions if _is_risky(one)]
        cdef list guarded = [one for one in self.transactions if one.guarded]
        if self.exclusive or not guarded or len(<Transaction>guarded[0]) == self.rows:
            return False
        if isinstance(error, TransactionRefused):
            blamed = [one for one in guarded if one._needs_any(error.lost)]
        elif isinstance(error, DuplicateMessage):
            blamed = [one for one in guarded if not error.seqs.keys().isdisjoint(one._new_ids())]
        elif type(error) is StatementError and error.is_users:
            blamed = [one for one in guarded if error.statement in one.names]
            if blamed and blamed[0] in others:
                # The transactions before the failed one have passed, and get a request to themselves below. The later ones did
                # not run, so they may fail too.
                del others[others.index(blamed[0]):]
        else:
            return False
        if not blamed:
            # The error names no call if the lease of a dead letter was lost, or if the commit failed on a deferred constraint.
            # Then a transaction is blamed only if no other can be the cause.
            suspects = [one for one in others if isinstance(error, TransactionRefused) and one._positions_of(False)] or others
            blamed = suspects if len(suspects) == 1 else []
        for one in blamed:
            if one.stream is None:
                one.exclusive = True
            else:
                # These are rows of an import whose position another import has moved. They would fail alone too.
                one._fail(error)
        others = [one for one in others if not one.exclusive]
        for one in others:
            # Limit how many risky transactions share the next request. Otherwise a caller who always fails could join it and
            # roll it back each time. If nobody was blamed, halving the number finds the cause.
            one.max_together = len(others) if blamed else (len(others) + 1) // 2
        return bool(blamed or others)

    cdef bint is_blamed(self) except -1:
        # Return True if the batch is a transaction that goes alone because it has rolled back an earlier request.
        return self.exclusive and self._table_transaction() is None

    def reject_claims(self, error):
        """Fail the claims. Leases that still arrive for them are unclaimed."""
        cdef ClaimSet claim_set
        cdef Operation call
        for claim_set in self.claim_sets:
            for call in claim_set.claims:
                if not call._is_abandoned():
                    call._fail(_copy(error))

    def set_deadline(self, double deadline):
        """Set the deadline of operations without one."""
        cdef Operation call
        for call in self.calls():
            _set_deadline_unless_started(call, deadline)

    def all_expired(self, double now, double grace=-INFINITY):
        """Return whether every waiting caller has timed out. `Operation._is_late` explains `grace`."""
        cdef Operation call
        for call in self.calls():
            if call._has_caller() and not call._is_late(now, grace):
                return False
        return True

    @property
    def has_callers(self):
        """True if any operation still has a caller or a stream."""
        cdef Operation call
        return any([call._has_caller() for call in self.calls()])

    @property
    def stream_calls(self):
        """How many of its operations belong to streams."""
        cdef Operation call
        cdef Py_ssize_t count = 0
        for call in self.publishes + self.acks:
            count += call.stream is not None
        return count

    @property
    def is_splittable(self):
        """True if smaller requests can carry its messages and settlements."""
        cdef Transaction one
        cdef Py_ssize_t parts = len(self.acks) + len(self.others) + len(self.publishes)
        if not parts:
            return False
        for one in self.transactions:
            if one.stream is None:
                parts += 1 - len(one.settlements) - len(one.publishes)
        for claim_set in self.claim_sets:
            parts += sum([(<Claim>claim).ack is None for claim in (<ClaimSet>claim_set).claims])
        return parts > 1

    @property
    def is_waited_for(self):
        """True if any operation had a caller. Unclaimed leases have none."""
        cdef Operation call
        for call in self.calls():
            if call.future is not None or call.many is not None or call.stream is not None:
                return True
        return False

    def given_back(self):
        """Return the leases that it unclaims without a caller."""
        cdef Settlement call
        return [call.lease for call in self.others if call.op == OP_UNCLAIM and call.future is None]

    def expire(self, double now, error, double grace=-INFINITY):
        """Fail the operations whose deadline has passed, and return whether there were any. See `all_expired`."""
        cdef Operation call
        late = [call for call in self.calls() if call._is_late(now, grace) and not call._is_abandoned()]
        has_callers = any([call._has_caller() for call in late])
        for call in late:
            call._fail(_copy(error))
        return has_callers

    def reject_impatient(self, error):
        """Fail all operations but those of streams that still wait for the database."""
        cdef Operation call
        for call in self.calls():
            if (call.stream is None or call._is_given_up()) and not call._is_abandoned():
                call._fail(_copy(error))

    # -- filling ------------------------------------------------------------------------------------------

    cdef int add_settle(self, Settlement call) except -1:
        if call.op == OP_ACK:
            self.acks.append(call)
        else:
            self.others.append(call)
        call.is_sent = True
        self.highest_settled = max(self.highest_settled, call.lease.seq)
        if self.settled_seqs is not None:
            self.settled_seqs.add(call.lease.seq)
        self.rows += 1
        self.size += call._size()
        return 0

    cdef bint settles(self, long long seq) except -1:
        cdef Settlement call
        if seq > self.highest_settled:
            return False
        if self.settled_seqs is None:
            self.settled_seqs = {call.lease.seq for call in self.acks + self.others}
        return seq in self.settled_seqs

    cdef int add_publish(self, Publish call, bint seen=False) except -1:
        # `seen` says that the batch already has a publish for this group, which saves a lookup.
        self.publishes.append(call)
        self.first_made = min(self.first_made, call.made)
        call.is_sent = True
        if call.dedup_id is not None:
            self.dedup_ids.add(call.dedup_id)
        if not seen and call.group not in self.publish_groups:
            self.publish_groups[call.group] = call.priority
        if call._has_options():
            self.has_options = True
            self.has_dependents = self.has_dependents or call.ack is not None
        self.rows += 1
        self.size += call.size
        return 0

    cdef bint takes_publish(self, Publish call) except -1:
        # A request sets each group's priority from its first publish. Dedup or a lost ack may drop that publish, and a later
        # one would then get the wrong priority. So a publish with another priority waits for the next batch.
        if not (self.dedup_ids or self.has_dependents):
            return True
        return self.publish_groups.get(call.group, call.priority) == call.priority

    cdef int add_transaction(self, Transaction transaction) except -1:
        # `transaction.size` also counts the user's statements, so it replaces the sizes that the parts add below.
        cdef Py_ssize_t size = self.size + transaction.size
        for settlement in transaction.settlements:
            self.add_settle(settlement)
        for publish in transaction.publishes:
            self.add_publish(publish)
        self.transactions.append(transaction)
        self.risky += _is_risky(transaction)
        self.exclusive = transaction.exclusive
        if transaction._has_own_result():
            self.rows += 1
        self.size = size
        return 0

    cdef int sort_by_group(self) except -1:
        # Put the messages of each group next to each other. With more groups than fit into a node's cache, the node would
        # otherwise evict a group's page of the index and load it again for the next message.
        cdef Publish call
        cdef Py_ssize_t groups = len(self.publish_groups)
        if self.has_options or not MAX_CACHED_GROUPS < groups <= len(self.publishes) // 2:
            return 0
        # Sorting changes the order of the seqs. An import allows that, because its position only counts rows. The messages of
        # any other transaction must keep their order.
        if not all([_is_import_row(one) for one in self.transactions]):
            return 0
        cdef dict by_group = {group: [] for group in self.publish_groups}
        for call in self.publishes:
            (<list>by_group[call.group]).append(call)
        self.publishes = [call for calls in by_group.values() for call in <list>calls]
        return 0

    cdef ClaimSet set_for(self, Claim call):
        cdef ClaimSet claim_set
        if call.options.run:
            # Claims with `ack=` enter the batch first. Without `reserved_runs`, they could take all MAX_RUNS places in every
            # batch, and starve the claims without an ack.
            if self.runs >= MAX_RUNS - (0 if call.ack is None else self.reserved_runs):
                return None
            self.runs += 1
            return self.new_set(call)
        for claim_set in self.claim_sets:
            if claim_set.visibility == call.visibility and claim_set.options == call.options:
                return claim_set
        if len(self.claim_sets) - self.runs >= MAX_CLAIM_SETS:
            return None
        return self.new_set(call)

    cdef ClaimSet new_set(self, Claim call):
        cdef ClaimSet claim_set = ClaimSet.__new__(ClaimSet)
        claim_set.visibility = call.visibility
        claim_set.options = call.options
        claim_set.worker = call.worker
        claim_set.runs = call.runs
        claim_set.depth = call.depth
        claim_set.claims = []
        self.claim_sets.append(claim_set)
        return claim_set

    cdef bint add_claim(self, Claim call) except -1:
        cdef ClaimSet claim_set = self.set_for(call)
        if claim_set is None:
            return False
        claim_set.claims.append(call)
        claim_set.limit += call.limit
        claim_set.ahead_of = max(claim_set.ahead_of, call.ahead_of)
        if claim_set.worker is not None and claim_set.worker != call.worker:
            claim_set.worker = None
        self.rows += call.limit
        return True

    # -- the request --------------------------------------------------------------------------------------

    def request(self, StatementTexts texts not None, str lane not None, long long number, double window,
                str name not None):
        """Return the request of this batch.

        Args:
            lane, number: a lane and its next number. They make the tokens of the claims unique and known in advance.
            window: how long a dedup id is remembered, in seconds.
            name: replaces the worker's name if claims of several workers share a token.
        """
        cdef Request request = Request(lane, number)
        request.cleanup_priority = None if self.exclusive else self.cleanup_priority
        if self.acks or self.others:
            self._add_settlements(request)
        if self.publishes:
            self._add_publishes(request, window)
        if self.claim_sets:
            self._name_claims(lane, number, name)
            request.claims = self.claim_sets
        if self.admin is not None:
            self._add_admin(request, texts)
        elif self.transactions:
            self._add_own_statements(request)
        return request

    def single(self, StatementTexts texts not None, str lane not None, long long number, str name not None):
        """Return a `SingleProgram`, or None if the batch needs a `Program`. The arguments are those of `request`."""
        return _single_program(self, texts, lane, number, name)

    cdef int _add_settlements(self, Request request) except -1:
        cdef Settlement call
        cdef list rows = []
        if self.acks:
            request.ack_count = len(self.acks)
            request.acked = []
            for call in self.acks:
                call.position = len(request.acked)
                request.acked.append(call.lease)
                request.acks_runs = request.acks_runs or call.lease._run_id != 0
            request.runs_in_order = request.acks_runs and _begin_their_runs(request.acked)
        if self.others:
            for call in self.others:
                call.position = len(rows)
                rows.append((*_lease_fields(call.lease), call.op, call._argument()))
            request._set_others(rows)
        request.settled_groups = _groups_of(self.acks + self.others)
        return 0

    cdef int _add_publishes(self, Request request, double window) except -1:
        cdef Publish call
        request.publish_count = len(self.publishes)
        request.priorities = self.publish_groups
        request.has_options = self.has_options
        request.has_dependents = self.has_dependents
        if not self.has_options:
            request.plain_publishes = self.publishes
            return 0
        request.publishes = [_full_row(call) for call in self.publishes]
        for call in self.publishes:
            request.if_waiting = max(request.if_waiting, call.if_waiting)
            request.expires = request.expires or call.expires != 0
        if self.dedup_ids:
            request.window = window
            request.dedup_ids = _json([(None,) * DEDUP_ID + (call.dedup_id,) for call in self.publishes])
        return 0

    cdef int _name_claims(self, str lane, long long number, str name) except -1:
        # Give each claim set its token.
        cdef ClaimSet claim_set
        cdef Py_ssize_t place = 0
        for claim_set in self.claim_sets:
            claim_set.token = f"~{name if claim_set.worker is None else claim_set.worker}:{lane}.{number}.{place}"
            place += 1
            if claim_set.options.run:
                claim_set.token += "+"
        return 0

    cdef int _add_admin(self, Request request, StatementTexts texts) except -1:
        cdef list parameters = self.admin._parameters(request.lane)
        request.is_admin = True
        for name in (*texts.operations[self.admin.operation], "operate_forget"):
            request.after_claims.append((name, texts.operation(name, parameters)))
        request.outcome = "operate_outcome", texts.operation("operate_outcome", parameters)
        request.outcome_again = texts.operation("operate_outcome_again", parameters)
        return 0

    cdef int _add_own_statements(self, Request request) except -1:
        # The user's statements, and what they depend on.
        cdef Transaction table = self._table_transaction()
        cdef Transaction transaction
        cdef Py_ssize_t position = 0
        for transaction in self.transactions:
            if not transaction.guarded:
                continue
            # An error names the failed statement, and the suffix lets `separate` find its transaction. A transaction that is
            # alone gets no suffix, because its caller sees that error.
            suffix = "" if self.exclusive or len(transaction) == self.rows else f" of call {position}"
            position += 1
            transaction.names = [name + suffix for name, _ in transaction.statements]
            request.after_claims += zip(transaction.names, [statement for _, statement in transaction.statements])
            request.needed_acks += transaction._positions_of(True)
            request.needed_others += transaction._positions_of(False)
        request.new_ids = self.new_ids()
        if table is not None:
            request.before_publishes = [
                (name, [text, request.lane, *parameters]) for name, text, parameters in table.table_statements]
            request.after_claims += [(name, [text, request.lane, *parameters]) for name, text, parameters in table.claims]
            request.outcome = "table_outcome", [table.reader.outcome, request.lane, *table.reader.parameters]
            request.outcome_again = [table.reader.again, request.lane, *table.reader.parameters]
        return 0

    def new_ids(self):
        """Return the dedup ids of messages with user statements. If one is known, the request fails."""
        cdef Transaction one
        return [dedup_id for one in self.transactions for dedup_id in one._new_ids()]

    @property
    def acks_count(self):
        """The number of acks."""
        return len(self.acks)

    @property
    def has_run_acks(self):
        """True if it acks a run. Such an ack can be refused although no lease was lost."""
        cdef Settlement ack
        for ack in self.acks:
            if ack.lease._run_id:
                return True
        return False

    # -- the results --------------------------------------------------------------------------------------

    def resolve(self, Reply reply not None, double now, decode, clock):
        """Give each operation its result. `now` is an estimate of the queue's time."""
        if self.outcome is not None:
            # After a signal, both the calling thread and the event loop may resolve the batch of a lone call. Only the first of
            # them may hand out its results.
            return self.outcome
        cdef ReplySummary outcome = ReplySummary()
        outcome.t = reply.time
        hint = reply.hint
        if hint is not None and hint >= TIMER_DUE - 1:
            outcome.timer_due = True
            hint -= TIMER_DUE
        if self.acks or self.others or self.claim_sets or self.admin is not None:
            outcome.claimable_priority = hint
        elif self.publishes:
            outcome.published_priority = hint
        if self.admin is not None:
            self.admin._apply_step(reply.answer)
            outcome.next_step = self.admin if self.admin.has_more_steps else None
            self.outcome = outcome
            return outcome
        for transaction in self.transactions:
            if (<Transaction>transaction)._has_own_result():
                (<Transaction>transaction)._read_result(reply.answer)
        self._resolve_acks(reply.lost_acks)
        self._resolve_others(reply.lost_others, outcome.t)
        if self.publishes:
            self._resolve_publishes(reply.base, reply.known_seqs)
        for claim_set, rows in zip(self.claim_sets, reply.found):
            self._resolve_claims(claim_set, rows, outcome, max(now, outcome.t), decode, clock)
        self.outcome = outcome
        return outcome

    cdef int _resolve_acks(self, set lost) except -1:
        cdef Settlement call
        cdef Py_ssize_t pos = 0
        for call in self.acks:
            if lost and pos in lost:
                call._fail_lost(-1 - pos in lost)
            elif call.next_claim is None:
                call._succeed(None)
            pos += 1
        return 0

    cdef int _resolve_others(self, set lost, double t) except -1:
        cdef Settlement call
        cdef Py_ssize_t pos = 0
        for call in self.others:
            if pos in lost:
                call._fail_lost()
            elif call.op == OP_EXTEND:
                call.lease._extend(t + <double>call.argument)
                call._succeed(t + <double>call.argument)
            else:
                call._succeed(None)
            pos += 1
        return 0

    cdef int _resolve_publishes(self, long long base, dict known) except -1:
        cdef Publish call
        cdef long long pos = 0
        for call in self.publishes:
            _preload_operations(self.publishes, pos)
            if known and pos in known:
                call.is_duplicate = known[pos] != base + 1 + pos
                call._succeed(known[pos])
            else:
                call._succeed(base + 1 + pos)
            pos += 1
        return 0

    cdef int _resolve_claims(self, ClaimSet claim_set, list rows, ReplySummary outcome, double now, decode, clock) except -1:
        cdef Claim call
        cdef Py_ssize_t at = 0, count = len(rows), share
        cdef Lease lease
        cdef list leases
        cdef Py_ssize_t groups = count
        outcome.has_claimed |= count > 0
        # The rows of RETURNING come in no defined order, so both branches sort them.
        if claim_set.options.run:
            leases = _runs_from_rows(sorted(rows, key=_claim_order_key), claim_set.token, claim_set.runs, decode, clock)
            groups = sum([lease._place == 0 for lease in leases])
        else:
            leases = _heads_from_rows(rows, claim_set.token, decode, clock)
        # A claim that got fewer groups than it wanted shows that no more are claimable. That does not follow if it got few
        # messages from enough groups, or if it had a filter.
        if groups < claim_set._groups() and claim_set.options.takes_any_group:
            outcome.exhausted_priorities.append(claim_set.options.min_priority)
        for call in claim_set.claims:
            if call.ack_lost:
                outcome.claims_with_lost_ack.append(call)
                continue
            if call._is_abandoned():
                call.ack = None
                continue
            if at >= count:
                outcome.empty_claims.append(call)
                continue
            share = min(call.limit, count - at)
            taken = leases[at:at + share]
            for lease in taken:
                lease._worker = call.worker
            # The lease began when the request was applied, which can be long ago if a reply was lost. With less than half of it
            # left, the dispatcher extends it before the caller gets it.
            if (<Lease>leases[at])._expiry() - now < claim_set.visibility / 2:
                outcome.stale_leases.append((call, taken))
            elif call.wants_list:
                call._succeed(taken)
            else:
                call._succeed(leases[at])
            at += share
        outcome.to_unclaim += leases[at:]
        return 0


cdef list _groups_of(list settlements):
    # Return the groups of these settlements, each once. A mark in the `GroupState` replaces a set. The settlement of a
    # `lone_batch` has no such state, but it is the only one.
    global _listings
    cdef Settlement call
    cdef list groups = []
    _listings += 1
    cdef long long listing = _listings
    for call in settlements:
        if call.group_state is not None:
            if call.group_state.listing == listing:
                continue
            call.group_state.listing = listing
        groups.append(call.lease.group_id)
    return groups


cdef tuple _full_row(Publish call):
    place = None if call.ack is None else call.ack.position
    row = call.group, call.text, call.rank, call.delay, call.headers, call.dedup_id, place, call.key
    return row + (call.if_waiting, call.expires or None) if call.if_waiting or call.expires else row


cdef bint _begin_their_runs(list leases) except -1:
    # Return True if the leases of each run are its first ones, in order. A lease that was made by hand or unpickled does not
    # know its place, so the database must check its order.
    cdef Lease lease
    cdef dict places = {}
    for lease in leases:
        if lease._run_id:
            if lease._term is None or lease._place != places.get(lease.token, 0):
                return False
            places[lease.token] = lease._place + 1
    return True


cdef bint _is_unused(object row) except -1:
    # Whether a settlement returns a message that nobody has seen.
    argument = row[SETTLE_ARGUMENT]
    return row[SETTLE_OP] == OP_UNCLAIM or (type(argument) in (tuple, list) and len(argument) == UNSEEN_RETRY)


cdef object _copy(object error):
    copied = copy_error(error)
    copied.__cause__ = error.__cause__
    return copied


cdef str _json(object rows):
    return (<bytes>_dumps(rows)).decode()


def _claim_order_key(row):
    return row[GROUP_ID], row[RANK], row[RUN_ORDER], row[SEQ]
