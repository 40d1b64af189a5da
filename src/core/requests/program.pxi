# Program: the statements of one transaction, made from the requests of one or more lanes. Only a hub merges several.


cdef class Program(StatementList):
    """The statements of one transaction, for one or more requests."""

    cdef readonly list requests
    cdef str lane
    cdef Py_ssize_t dedup_slot
    cdef str dedup_ids
    # One (slot, claim sets) for each statement that returns leases.
    cdef list claim_slots
    cdef bint serves_lines

    cdef int _start(self, StatementTexts texts, list requests) except -1:
        self._start_empty(texts)
        self.requests = requests
        self.lane = (<Request>requests[0]).lane
        self.dedup_slot = -1
        self.claim_slots = []
        return 0

    # -- the parts ----------------------------------------------------------------------------------------

    cdef int _begin(self) except -1:
        cdef Request request
        cdef Py_ssize_t before = 0
        cdef list steps = []
        turns, least = 0, 0.0
        for request in self.requests:
            steps.append((request.lane, request.number, before))
            before += request.publish_count
            if request.claims or request.before_publishes is not None:
                turns = CLAIM_TURNS
            if DEFER in request.actions:
                # Put a deferred message behind all that are due, even if the clock did not move.
                least = 1e-6
        if len(self.requests) == 1:
            self._add_timed(LANE_STEP_PUBLISHING if before else LANE_STEP, [request.lane, request.number, 0.0])
        else:
            self._add_timed(LANES_STEP, [_json(steps), 0.0])
        self._add_timed(CLOCK_STEP, [0.0, turns, least])
        return 0

    cdef int _settle(self) except -1:
        cdef list acks = [], others = [], needed_acks = [], needed_others = [], groups = []
        cdef set actions = set()
        cdef bint acks_runs = False, checks_order = False, settles_runs = False, refunds = False
        cdef Py_ssize_t others_before = 0
        cdef Request request
        for request in self.requests:
            if request.ack_count:
                needed_acks += [place + len(acks) for place in request.needed_acks]
                acks += request.acked
                acks_runs |= request.acks_runs
                checks_order |= request.acks_runs and not request.runs_in_order
            if request.other_count:
                others.append(request.others)
                needed_others += [place + others_before for place in request.needed_others]
                others_before += request.other_count
                actions |= request.actions
                settles_runs |= request.settles_runs
                refunds |= request.refunds
            if request.settled_groups is not None:
                groups += request.settled_groups
        if not (acks or others):
            return 0
        if acks:
            self._ack(acks, acks_runs, checks_order)
        if others:
            self._settle_others(_join(others), actions, settles_runs, refunds)
        if needed_acks or needed_others:
            self._add(GUARD, [self.lane, _json(needed_acks), _json(needed_others)])
        if not acks and actions == {EXTEND}:
            return 0
        names = _group_names(groups if len(self.requests) == 1 else list(dict.fromkeys(groups)), self.texts.as_json)
        if acks_runs or settles_runs:
            self._add(RUN_ADVANCE, [names])
        self._add(GROUPS_FREE, [names])
        return self._add(GROUPS_DRAIN, [])

    cdef int _ack(self, list acks, bint has_runs, bint checks_order) except -1:
        parameters = [_seqs_of(acks, self.texts.as_json), self.lane]
        leases = _by_token(acks, self.texts.as_json)
        if has_runs:
            self._add(RUN_ACK_VERDICT, [*parameters, leases, int(not checks_order)])
        else:
            self._add(ACK_VERDICT, [*parameters, leases])
        if not checks_order:
            return self._add(ACK_DELETE, parameters)
        self._add(RUN_ACK_DELETE, parameters)
        return self._add(RUN_ACK_ORDER, parameters)

    cdef int _settle_others(self, str rows, set actions, bint has_runs, bint refunds) except -1:
        parameters = [rows, self.lane]
        self._add(RUN_SETTLE_VERDICT if has_runs else SETTLE_VERDICT, parameters)
        if refunds:
            self._add(LIMIT_REFUND, parameters)
            self._add(TURN_REFUND, parameters)
        if EXTEND in actions:
            self._add(SETTLE_EXTEND, parameters)
        if DEAD in actions:
            self._add(SETTLE_DEAD, parameters)
        if not actions <= {EXTEND, DEAD}:
            if has_runs:
                self._add(RUN_CUT, parameters)
            self._add(SETTLE_BACK, parameters)
            if refunds or has_runs:
                self._add(RETURNED_EXPIRE, [rows])
        return 0

    cdef int _publish(self) except -1:
        cdef list messages = [], ids = [], new_ids = []
        cdef dict groups = {}
        cdef bint has_options = False, dedups = False, expires = False
        cdef int if_waiting = ALWAYS_PUBLISH
        cdef double window = 0.0
        cdef Py_ssize_t acks = 0
        cdef Request request
        for request in self.requests:
            if request.publish_count:
                groups.update(request.priorities)
            if request.plain_publishes:
                messages += request.plain_publishes
            elif request.publish_count:
                messages += _shift_acks(request.publishes, acks) if request.has_dependents and acks else request.publishes
                has_options = request.has_options
                if_waiting = max(if_waiting, request.if_waiting)
                expires = expires or request.expires
                if request.dedup_ids is not None:
                    dedups = True
                    # A hub merges only requests with the same dedup window (`RequestGroup`), so this one holds for all.
                    window = request.window
                    new_ids += request.new_ids
                ids.append(request.dedup_ids or _json([(None,)] * request.publish_count))
            acks += request.ack_count
        if not messages:
            return 0
        names = _json(groups)
        if not has_options:
            bound = _bound_messages(messages)
            for pairs in bound:
                self._add(PUBLISH_BOUND, pairs)
            if not bound:
                self._add(PUBLISH_PLAIN, [_events_by_group(messages, self.texts.as_json)])
            self._add(PUBLISH_GROUPS, [names])
            return 0
        # With `if_waiting`, each row depends on those before it, so large events must stay in their rows.
        bound = [] if if_waiting else _take_large_events(messages)
        rows = _json(messages)
        if dedups:
            self._add(DEDUP_PRUNE, [len(messages)])
            self._add(DEDUP_TAKE, [rows, self.lane, window])
            if new_ids:
                self._add(DEDUP_GUARD, [rows, self.lane, _json(new_ids)])
        self._add(PUBLISH_WAITING if if_waiting else PUBLISH_FULL, [rows, self.lane])
        for pairs in bound:
            self._add(PUBLISH_BOUND_ROWS, [self.lane] + pairs)
        if expires and not if_waiting:
            self._add(PUBLISH_EXPIRES, [rows, self.lane])
        if expires:
            self._add(PUBLISH_TIMER, [rows])
        self._add(PUBLISH_FULL_GROUPS, [names])
        self._add(PUBLISH_READY, [names])
        if dedups:
            self.dedup_slot = len(self.sql)
            self.dedup_ids = _join(ids)
            self._add(DEDUP_SEQS, [self.dedup_ids])
        return 0

    cdef int _claim(self) except -1:
        cdef dict shared = {}
        cdef Request request
        cdef ClaimSet first, one
        cdef list sets
        cdef Py_ssize_t wanted, limit
        for request in self.requests:
            for one in request.claims:
                shared.setdefault(one._key(), []).append(one)
        if not shared:
            return 0
        # Claim sets with the same key share their statements. Each choice is the first such set, and how many groups they all
        # want.
        choices = [(sets[0], _groups_wanted(sets)) for sets in shared.values()]
        wanted = sum([limit for _, limit in choices])
        self.serves_lines = self.texts.state.serves_lines()
        indexed = [first._chosen() for first, _ in choices if first._kind() == "indexed"]
        if self.serves_lines or len(indexed) < len(choices):
            self._add(WAKE_DUE, [wanted + EXTRA_GROUPS_TO_WAKE])
        for bounds in dict.fromkeys(indexed):
            self._add_indexed(WAKE_INDEXED, [wanted + EXTRA_GROUPS_TO_WAKE, None, bounds])
        if self.serves_lines:
            self._serve_lines(choices, wanted)
        for sets, (first, limit) in zip(shared.values(), choices):
            self._lease_groups(first, limit)
            parameters = [first.token, first.visibility]
            if first.options.run:
                self._pick_runs(first)
                self._add(RUN_CLAIM, parameters)
            elif len(sets) == 1:
                self._add(CLAIM_HEADS if self.texts.as_json else CLAIM_SELECT, parameters)
            else:
                tokens = _json(_in_turn(sets))
                self._add(LANES_TOKENS, [*parameters, tokens])
                self._add(LANES_CLAIM_HEADS, [tokens, first.visibility])
            self.claim_slots.append((len(self.sql) - 1, sets))
        if self.serves_lines:
            self._add(LINE_CLOSE, [])
            self._add(ASK_END, [])
        return 0

    cdef int _pick_runs(self, ClaimSet claim) except -1:
        depth, size = None, RUN_BYTES
        if claim.runs:
            depth, size = claim.depth, AHEAD_BYTES * claim.limit // max(claim.limit, claim.ahead_of)
        return self._add(RUN_PICK, [claim.token, claim.visibility, depth, claim.limit, size])

    cdef int _serve_lines(self, list choices, Py_ssize_t wanted) except -1:
        # See sql/queue/lines.sql.
        cdef ClaimSet claims
        cdef ClaimOptions options
        cdef dict asks = {}
        cdef list names = []
        cdef int statement
        if not self.texts.state.begin_line_request():
            for statement in range(ROOM, LEAVING_DO + 1):
                self._add(statement, [])
        for claims, count in choices:
            options = claims.options.selection
            asks[options] = asks.get(options, 0) + count
        for options in asks:
            if options.groups is not None:
                kind, groups = options.groups
                # line_pick picks the lines of all limits that cover one of `names`. For a claim of a prefix, only wider limits
                # count. So drop its last character, or a limit with the very same prefix would match too.
                names += _loads(groups) if kind == "list" else [_loads(groups)[0][:-1]]
        self._add(LINE_PICK, [wanted + EXTRA_GROUPS_TO_WAKE, _json(names)])
        self._add(LINE_GATHER, [])
        for options, count in asks.items():
            min_priority, (kind, groups) = options.min_priority, options.groups or (None, '[""]')
            if kind == "indexed":
                self._add_indexed(ASK_INDEXED, [count, min_priority, groups])
            elif kind is not None:
                self._add(ASK_LIST if kind == "list" else ASK_PREFIX, [count, min_priority, groups])
            if kind != "list":
                self._add(ASK_PASSED, [min_priority, groups])
        return self._add(LINE_OPEN, [wanted])

    cdef int _end(self) except -1:
        cdef Request request = self.requests[0]
        cdef ClaimSet one
        cdef list parts = []
        cdef Py_ssize_t acks = 0, others = 0
        if len(self.requests) > 1:
            for request in self.requests:
                parts.append((request.lane, acks, acks + request.ack_count, others, others + request.other_count))
                acks += request.ack_count
                others += request.other_count
            if acks or others:
                self._add(LANES_LOST, [_json(parts), self.lane])
        priorities = [request.cleanup_priority for request in self.requests if request.cleanup_priority is not None]
        if priorities:
            tidy = min(priorities)
            self._add(TIDY_HIGH if tidy > 0 else TIDY, [tidy] if tidy > 0 else [])
        for request in self.requests:
            self._add_all(request.after_claims)
        if request.outcome is not None:
            return self._add_all([request.outcome])
        high = any([(<ClaimSet>one).options.min_priority > 0 for _, sets in self.claim_slots for one in sets])
        return self._add(OUTCOME_HIGH if high else OUTCOME, [self.lane])

    # -- the result ---------------------------------------------------------------------------------------

    def full_form(self):
        """Return a program for the same request that handles every case. Only `LoneProgram` overrides this."""
        return self

    cdef Py_ssize_t _slot_count(self) noexcept:
        return len(self.names)

    def reread_statements(self):
        """Return (slot, query) pairs that read the results of a single applied request again. Use the `full_form`."""
        cdef Request request = self.requests[0]
        cdef ClaimSet one
        again = request.outcome_again
        if again is None:
            again = [self.texts.texts[OUTCOME_AGAIN], self.lane]
        reads = [(len(self.names) - 1, again)]
        if self.dedup_slot >= 0:
            reads.append((self.dedup_slot, [self.texts.texts[DEDUP_SEQS_AGAIN], self.dedup_ids]))
        for slot, sets in self.claim_slots:
            one = sets[0]
            if one.claims and all([(<Claim>claim)._is_abandoned() for claim in one.claims]):
                read = RUN_READ_BARE if one.options.run else CLAIM_READ_BARE
            else:
                read = RUN_READ if one.options.run else CLAIM_READ
            reads.append((slot, [self.texts.texts[read], one.token]))
        return reads

    def general_slots(self, list slots not None, list results not None):
        """Return the rows of a reply in the form that `replies` takes. Only those of the short forms differ."""
        return slots

    def replies(self, list slots not None, bint again=False):
        """Return the reply to each request. `slots` has the rows of each statement, or those of `reread_statements`.

        Return None if the server left out rows. They must be read separately. None after `reread_statements` means that the
        lane's row is gone or has another number.

        Args:
            again: the rows are those of `reread_statements`. Then the request may have been merged with others. In this
                case, the lane's row has no verdict if nothing was lost, and the first lane's row also has those of the others.

        Raises:
            MalformedReply: these cannot be the rows of this program.
        """
        cdef Request request = self.requests[0]
        cdef Py_ssize_t acks = 0, others = 0, publishes = 0
        if len(slots) != self._slot_count():
            raise MalformedReply(f"{len(slots)} results for {len(self.names)} statements")
        if not slots[len(slots) - 1] or (self.dedup_slot >= 0 and not slots[self.dedup_slot]):
            return None
        for slot, _ in self.claim_slots:
            if slots[slot] is None:
                return None
        row = _result_row(slots[len(slots) - 1][0], request)
        if row[RESULT_NUMBER] != request.number:
            return None
        row[RESULT_HINT] = self.texts.state.take_hint(row[RESULT_HINT], self._found_too_few(slots))
        self.texts.state.has_line_objects |= self.serves_lines and not again
        for request in self.requests:
            acks += request.ack_count
            others += request.other_count
            publishes += request.publish_count
        if publishes and (type(row[RESULT_BASE]) is not int or not 0 <= row[RESULT_BASE] < (1 << 63) - publishes):
            raise (NoResults if row[RESULT_BASE] is None else MalformedReply)("no base for the seqs")
        if request.is_admin:
            _check_operated(row)
            return [_reply(row, 0, set(), set(), {}, [], row)]
        # A row that is read again has no verdict if a hub has merged the request and nothing was lost. Neither has the row of
        # an empty request, which must not count as a success. Only the merged request has a base.
        merged = again and row[RESULT_BASE] is not None
        lost_acks = _positions(row[RESULT_LOST_ACKS], acks, True, merged)
        # A request on a user table keeps other data in the lane's column lost_n, which must not be read as positions.
        lost_others = _positions(row[RESULT_LOST_OTHERS], others, False, merged) if request.before_publishes is None else set()
        known = _dedup_seqs(slots[self.dedup_slot], publishes) if self.dedup_slot >= 0 else {}
        return self._split(row, lost_acks, lost_others, known, self._claimed(slots, row[RESULT_TIME]))

    cdef bint _found_too_few(self, list slots) except -1:
        for slot, sets in self.claim_slots:
            if len(slots[slot]) < _groups_wanted(sets):
                return True
        return False

    cdef dict _claimed(self, list slots, double time):
        # The rows of each token.
        cdef dict found = {}
        cdef ClaimSet one
        for slot, sets in self.claim_slots:
            one = sets[0]
            if one.options.run:
                found[one.token] = _unpacked_runs(slots[slot], time + one.visibility)
                continue
            rows = slots[slot]
            if len(sets) > 1:
                if not all([type(row) is list and row for row in rows]):
                    raise MalformedReply("a claimed row is not what it should be")
                # The last column of lanes_claim_heads is the token.
                tokens, rows = [row[-1] for row in rows], [row[:-1] for row in rows]
            rows = _unpacked_leases(rows, time + one.visibility)
            for row in rows:
                _check_lease_row(row)
            if len(sets) == 1:
                found[one.token] = rows
                continue
            for one in sets:
                found[one.token] = []
            for token, row in zip(tokens, rows):
                found[token].append(row)
        return found

    cdef list _split(self, list row, set lost_acks, set lost_others, dict known, dict claimed):
        cdef list found = []
        cdef Request request
        cdef Py_ssize_t acks = 0, others = 0, publishes = 0
        for request in self.requests:
            found.append(_reply(
                row, publishes, _part(lost_acks, acks, request.ack_count), _part(lost_others, others, request.other_count),
                {at - publishes: seq for at, seq in known.items() if publishes <= at < publishes + request.publish_count},
                [claimed[(<ClaimSet>one).token] for one in request.claims],
                None if request.before_publishes is None else row[RESULT_ANSWER]))
            acks += request.ack_count
            others += request.other_count
            publishes += request.publish_count
        return found


def merge(StatementTexts texts not None, list requests not None):
    """Return one transaction for these requests. It applies all of them, or fails as a whole.

    Each has another lane, and no two settle the same message. Either all of their messages have options, or none.
    """
    cdef Program program = Program.__new__(Program)
    program._start(texts, requests)
    program._begin()
    program._settle()
    if len(requests) == 1 and (<Request>requests[0]).before_publishes is not None:
        program._add_all((<Request>requests[0]).before_publishes)
    program._publish()
    program._claim()
    program._end()
    return program


cdef object _join(list texts):
    # Join JSON lists.
    return texts[0] if len(texts) == 1 else "[" + ",".join([text[1:-1] for text in texts]) + "]"


cdef list _shift_acks(list rows, Py_ssize_t before):
    # A message names the ack that it depends on by its position. In a merged transaction, `before` acks of other requests come
    # first, so add that number.
    return [row if row[TIED_ACK] is None else _with_field(row, TIED_ACK, row[TIED_ACK] + before) for row in rows]


cdef Py_ssize_t _groups_wanted(list sets) except -1:
    cdef ClaimSet one
    return sum([one._groups() for one in sets])


cdef list _in_turn(list sets):
    # One token for each requested message. Every claim gets one before any gets a second one.
    cdef ClaimSet one
    most = max([(<ClaimSet>one).limit for one in sets])
    return [(<ClaimSet>one).token for place in range(most) for one in sets if place < (<ClaimSet>one).limit]


cdef set _part(set positions, Py_ssize_t start, Py_ssize_t count):
    # Return the positions that belong to one of the merged requests, counted from its `start`. An ack that was out of order is
    # also listed as -1-position, so negative items move the other way.
    cdef set found = {at - start for at in positions if start <= at < start + count}
    return found | {at + start for at in positions if start <= -1 - at < start + count}


cdef Reply _reply(list row, Py_ssize_t before, set lost_acks, set lost_others, dict known_seqs, list claimed,
                  object answer):
    # `before`: how many messages other requests publish before those of this one.
    cdef Reply reply = Reply.__new__(Reply)
    reply.base = None if row[RESULT_BASE] is None else row[RESULT_BASE] + before
    reply.time = row[RESULT_TIME]
    reply.hint = row[RESULT_HINT]
    reply.answer = answer
    reply.lost_acks = lost_acks
    reply.lost_others = lost_others
    reply.known_seqs = known_seqs
    reply.found = claimed
    return reply


cdef list _result_row(row, Request request):
    # Return n, base, lost acks, other lost settlements, t, hint. Admin operations define their own row.
    cdef Py_ssize_t columns = ADMIN_COLUMNS if request.is_admin else OUTCOME_COLUMNS + (request.outcome is not None)
    if type(row) is not list or len(<list>row) != columns:
        raise MalformedReply("the lane's row is not what it should be")
    if request.is_admin:
        found = <list>row
    else:
        found = _json_list(row[0], PACKED_RESULTS, "the lane's row") + (<list>row)[1:]
    if type(found[RESULT_NUMBER]) is not int or type(found[RESULT_TIME]) not in (int, float):
        raise MalformedReply("the lane's row is not what it should be")
    hint = found[RESULT_HINT]
    if hint is not None and (
            type(hint) is not int or not -1 <= hint < TRY_NEXT + GROUPS_WAIT or (hint + 1) % TIMER_DUE > 1000):
        raise MalformedReply("an impossible hint")
    return found


cdef set _positions(object found, Py_ssize_t count, bint runs, bint merged):
    # An ack that is out of order in its run is also listed as -1-position. If the request may have been `merged`, the
    # list can be missing, or have positions of other requests.
    if found is None:
        if count and not merged:
            raise NoResults("no verdict on the settlements")
        return set()
    if type(found) is not list:
        raise MalformedReply("the verdict on the settlements is no list")
    for pos in <list>found:
        if (type(pos) is not int or not (merged or -count <= pos < count)
                or (pos < 0 and not (runs and -1 - pos in <list>found))):
            raise MalformedReply("the verdict on the settlements names what is not there")
    return {pos for pos in <list>found if -count <= pos < count}


cdef dict _dedup_seqs(list rows, Py_ssize_t count):
    # Map the position of each message with a dedup id to its seq. A message whose ack was lost has none.
    cdef dict found = {}
    try:
        known = _loads(rows[0][0])
        for place, seq in known.items():
            if seq is not None:
                found[int(place)] = seq
    except (ValueError, TypeError, AttributeError, IndexError) as error:
        raise MalformedReply(f"the seqs of messages with a dedup id: {error}") from None
    for place, seq in found.items():
        if not 0 <= place < count or type(seq) is not int or not -(1 << 63) <= seq < (1 << 63):
            raise MalformedReply("the seqs of messages with a dedup id are not what they should be")
    return found
