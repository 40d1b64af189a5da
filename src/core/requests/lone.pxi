# LoneProgram: the one statement of a lone call to rqlite (sql/queue/lone.sql).


@cython.final
cdef class LoneProgram(Program):
    """A `Program` for the usual case of one settlement, one claim, or an ack with a claim. Otherwise it fails whole."""

    cdef int statement
    cdef double now
    # The hint of a statement that returns no row. None leaves the last one in effect.
    cdef object hint
    cdef Program fuller

    def statements(self, double now):
        """Return the statements, like `StatementList.statements`."""
        self.now = now
        return self._at(now)

    def full_form(self):
        """Return a program for the same request that handles every case."""
        cdef Request request = self.requests[0]
        if self.fuller is None:
            self.fuller = merge(self.texts, [request]) if request.other_count else _stored_ack_or_claim(self.texts, request)
        return self.fuller

    def general_slots(self, list slots not None, list results not None):
        """Return the rows of a reply in the form that `replies` takes: those of the claim, and the outcome."""
        cdef Request request = self.requests[0]
        cdef ClaimSet claim
        cdef list leases = []
        if len(slots) != 1:
            raise MalformedReply(f"{len(slots)} results for 1 statement")
        number, time, hint = request.number, self.now, self.hint
        if self.statement not in (LONE_ACK, LONE_NACK):
            if not slots[0]:
                return [None, None]
            row = slots[0][0]
            if type(row) is not list or len(row) != STORED_LEASE or type(row[STORED_TIME]) not in (int, float):
                raise MalformedReply("the lane's row is not what it should be")
            found, time = row
            if self.statement == LONE_EXTEND:
                number, _, hint = _json_list(found, 3, "the lane's row")
            elif type(found) is int:
                number, hint = found, -1
            else:
                claim = request.claims[0]
                *fields, hint, has_more = _json_list(found, TAKEN_FIELDS + 2, "a claimed row")
                leases.append(_taken_lease(fields, time + claim.visibility))
                self.texts.state.on_lone_claim(claim.token, has_more, self.now)
        return [leases, [[_json([number, None, [], []]), time, hint]]]

    cdef Py_ssize_t _slot_count(self) noexcept:
        return 2


cdef LoneProgram _lone_program(StatementTexts texts, Request request, int statement, list arguments, object hint):
    cdef LoneProgram program = LoneProgram.__new__(LoneProgram)
    program._start(texts, [request])
    program.statement, program.hint = statement, hint
    program._add_timed(statement, [request.lane, request.number, 0.0] + arguments)
    if request.claims:
        program.claim_slots.append((0, request.claims))
    return program
