# SingleProgram: the statements of one plain call that has a transaction in a SQLite file for itself.


@cython.final
cdef class SingleProgram(StatementList):
    """The statements of one plain publish, nack or claim, or of one ack, which can be that of the claim.

    It is a short `Program` without a lane, for a process that writes the file itself and so never repeats a request.
    """

    cdef bint publishes
    cdef bint claims
    # The ack or the nack, and the statement that finds its lease.
    cdef Settlement settlement
    cdef Py_ssize_t lease_slot
    cdef double visibility

    def replies(self, list slots not None):
        """Return a list with the reply. `slots` has the rows of each statement."""
        cdef Reply reply = Reply.__new__(Reply)
        reply.lost_acks, reply.lost_others, reply.known_seqs, reply.found = set(), set(), {}, []
        seq, reply.time, hint = slots[-1][0]
        if self.publishes:
            reply.base = seq - 1
        if self.settlement is not None and not slots[self.lease_slot]:
            (reply.lost_acks if self.settlement.op == OP_ACK else reply.lost_others).add(0)
        if self.claims:
            reply.found.append(_unpacked_leases(slots[-2], reply.time + self.visibility))
        reply.hint = self.texts.state.take_hint(hint, self.claims and not reply.found[0])
        return [reply]

    cdef int _publish(self, Publish call) except -1:
        self.publishes = True
        self._add_timed(SINGLE_CLOCK, [0.0])
        self._add(SINGLE_PUBLISH, [call.group, call.text])
        return self._add(SINGLE_GROUP, [call.group, call.priority])

    cdef int _settle(self, Settlement call) except -1:
        self.settlement, self.lease_slot = call, len(self.sql)
        lease = list(_lease_fields(call.lease))
        self._add(SINGLE_HELD, lease)
        if call.op == OP_ACK:
            self._add(SINGLE_ACK, lease)
        else:
            self._add(SINGLE_NACK, [*lease, call.argument if call.op == OP_PARK else None])
        self._add(SINGLE_FREE, lease)
        return self._add(GROUPS_DRAIN, []) if call.op == OP_ACK else 0

    cdef int _claim(self, ClaimSet claims) except -1:
        self.claims, self.visibility = True, claims.visibility
        if claims._kind() == "indexed":
            self._add_indexed(WAKE_INDEXED, [claims.limit + EXTRA_GROUPS_TO_WAKE, None, claims._chosen()])
        else:
            self._add(WAKE_DUE, [claims.limit + EXTRA_GROUPS_TO_WAKE])
        lease = [claims.token, claims.visibility]
        if claims.limit == 1 and claims.options.groups is None and not claims.options.is_ahead:
            self._add(SINGLE_CLAIM, lease)
        else:
            self._lease_groups(claims, claims.limit)
        return self._add(CLAIM_SELECT, lease)


cdef SingleProgram _single_program(Batch batch, StatementTexts texts, str lane, long long number, str name):
    # See `Batch.single`.
    cdef SingleProgram program
    if not _fits_single(batch, texts.state):
        return None
    program = SingleProgram.__new__(SingleProgram)
    program._start_empty(texts)
    if batch.publishes:
        program._publish(batch.publishes[0])
    else:
        program._add_timed(SINGLE_STEP, [0.0, CLAIM_TURNS if batch.claim_sets else 0])
    for call in batch.acks + batch.others:
        program._settle(call)
    if batch.claim_sets:
        batch._name_claims(lane, number, name)
        program._claim(batch.claim_sets[0])
    program._add(SINGLE_OUTCOME, [])
    return program


cdef bint _fits_single(Batch batch, ClientState state) except -1:
    cdef Settlement call
    if (batch.transactions or batch.has_options or batch.admin is not None or batch.cleanup_priority is not None
            or len(batch.acks) + len(batch.others) + len(batch.publishes) > 1):
        return False
    for call in batch.acks + batch.others:
        if call.lease._run_id or call.op not in (OP_ACK, OP_NACK, OP_PARK) or call.error is not None or call.uncounted:
            return False
    return not batch.claim_sets or (not batch.publishes and _is_one_plain_claim_set(batch.claim_sets, state))
