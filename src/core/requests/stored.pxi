# StoredProgram: the short statements of common requests to rqlite (sql/queue/stored.sql).


@cython.final
cdef class StoredProgram(Program):
    """A `Program` for plain publishes, or for one ack, the claim of one message, or both."""

    cdef double now
    # The statement that inserts the messages, if the program ends without `outcome`. Else None.
    cdef readonly object insert_slot

    def statements(self, double now):
        """Return the statements, like `StatementList.statements`."""
        self.now = now
        return self._at(now)

    cdef int _publish_plain(self, Request request, double now) except -1:
        cdef Publish call = request.plain_publishes[0]
        event = call.text if request.publish_count == 1 else None
        is_single = event is not None and _stays_text(call.group) and _stays_text(event)
        if is_single:
            self._add_timed(STORED_MESSAGE, [call.group, event, 0.0])
            self._add_timed(STORED_PUBLISH, [self.lane, request.number, 0.0, call.group, call.priority])
        else:
            self._begin()
            self._publish()
        if not self.texts.state.skips_outcome(now):
            return self._add(OUTCOME, [self.lane])
        # The seqs come from `last_insert_id` of the last insert of messages. In both branches above, that is the statement
        # before the last one.
        self.insert_slot = len(self.sql) - 2
        return 0

    cdef int _ack_and_claim(self, Request request) except -1:
        cdef ClaimSet claim
        if request.ack_count:
            parameters = [self.lane, request.number, 0.0, *_lease_fields(request.acked[0])]
            self._add_timed(STORED_ACK_FIRST if request.claims else STORED_ACK, parameters)
        else:
            self._add_timed(LANE_STEP, [self.lane, request.number, 0.0])
            self._add_timed(STORED_TURN, [None, None, 0.0])
        if not request.claims:
            return 0
        claim = request.claims[0]
        # One statement returns both the lease and the outcome. `replies` expects the outcome in the last slot, so
        # `general_slots` moves the lease to the first.
        self.claim_slots.append((0, request.claims))
        kind, groups = claim._kind(), claim._chosen()
        parameters = [claim.token, claim.visibility, groups, self.lane]
        if kind == "indexed":
            self._add_indexed(WAKE_INDEXED, [1 + EXTRA_GROUPS_TO_WAKE, None, groups])
            return self._add_indexed(STORED_CLAIM_INDEXED, parameters)
        self._add(WAKE_DUE, [1 + EXTRA_GROUPS_TO_WAKE])
        if kind is None:
            return self._add(STORED_CLAIM_ANY, parameters)
        return self._add(STORED_CLAIM_LIST if kind == "list" else STORED_CLAIM_PREFIX, parameters)

    def general_slots(self, list slots not None, list results not None):
        """Return the rows of a reply in the form that `replies` takes. `results` are those of `decode_reply`."""
        cdef Request request = self.requests[0]
        if len(slots) != len(self.names):
            return slots
        slots = list(slots)
        if self.insert_slot is not None:
            last_seq = results[self.insert_slot].get("last_insert_id")
            if type(last_seq) is int and last_seq > 0:
                # Without `outcome`, the reply has no time. The request has moved the queue's time to at least `now`, so report
                # that.
                slots[-1] = [[_json([request.number, last_seq - request.publish_count, None, None]), self.now, None]]
        elif slots[-1] and not request.publish_count:
            row = slots[-1][0]
            if len(row) != STORED_LEASE + len(request.claims) or type(row[STORED_TIME]) not in (int, float):
                raise MalformedReply("the lane's row is not what it should be")
            number, lost, hint = _json_list(row[STORED_RESULTS], 3, "the lane's row")
            slots[-1] = [[_json([number, None, lost, None]), row[STORED_TIME], hint]]
            if request.claims:
                until = row[STORED_TIME] + (<ClaimSet>request.claims[0]).visibility
                taken = row[STORED_LEASE]
                slots[0] = [] if taken is None else [_taken_lease(_json_list(taken, TAKEN_FIELDS, "a claimed row"), until)]
        return slots


cdef bint _stays_text(str parameter) except -1:
    # Return True if rqlite will bind this parameter as text. It turns a text such as x'61' into a blob, even with spaces around
    # it (rqlite v10.2.7, http/request_parser.go, `makeParameter`, and db/state.go, `ParseHex`).
    return not parameter.rstrip().endswith("'")
