# SingleProgram: the statements of one plain call that has a transaction in a SQLite file for itself.


@cython.final
cdef class SingleProgram(StatementList):
    """The statements of one plain publish or claim, or of one ack, which can be that of the claim.

    It is a short `Program` without a lane, for a process that writes the file itself and so never repeats a request.
    """

    cdef bint publishes
    cdef bint acks
    cdef bint claims
    # True if single_claimed returns the lease, and replaces single_outcome.
    cdef bint claims_one
    # The statement that returns the acknowledged seq.
    cdef Py_ssize_t ack_slot
    cdef double visibility

    def replies(self, list slots not None):
        """Return a list with the reply. `slots` has the rows of each statement."""
        cdef Reply reply = Reply.__new__(Reply)
        cdef list outcome = slots[-1][0]
        reply.lost_acks, reply.lost_others, reply.known_seqs, reply.found = set(), set(), {}, []
        seq, reply.time, hint = outcome[0], outcome[-2], outcome[-1]
        if self.publishes:
            reply.base = seq - 1
        if self.acks and not slots[self.ack_slot]:
            reply.lost_acks.add(0)
        if self.claims_one:
            reply.found.append([] if seq is None else [outcome[:CLAIMED_FIELDS]])
        elif self.claims:
            reply.found.append(_unpacked_leases(slots[-2], reply.time + self.visibility))
        reply.hint = self.texts.state.take_hint(hint, self.claims and not reply.found[0])
        return [reply]

    cdef int _publish(self, Publish call) except -1:
        self.publishes = True
        self._add_timed(SINGLE_CLOCK, [0.0])
        self._add(SINGLE_PUBLISH, [call.group, call.text])
        self._add(SINGLE_GROUP, [call.group, call.priority])
        self._add(SINGLE_OUTCOME, [])
        return 0

    cdef int _ack(self, Settlement call) except -1:
        self.acks, self.ack_slot = True, len(self.sql)
        message = [call.lease.seq, call.lease._sent_token(), call.lease.group_id]
        self._add(SINGLE_HELD, message)
        self._add(SINGLE_ACK, message)
        self._add(SINGLE_READY, [call.lease.group_id])
        self._add(GROUPS_DRAIN, [])
        return 0

    cdef int _claim(self, ClaimSet claims) except -1:
        self.claims, self.visibility = True, claims.visibility
        if claims._kind() == "indexed":
            self._add_indexed(WAKE_INDEXED, [claims.limit + EXTRA_GROUPS_TO_WAKE, None, claims._chosen()])
        else:
            self._add(WAKE_DUE, [claims.limit + EXTRA_GROUPS_TO_WAKE])
        lease = [claims.token, claims.visibility]
        self.claims_one = claims.limit == 1 and claims.options.groups is None and not claims.options.is_ahead
        if self.claims_one:
            self._add(SINGLE_STAMP, [claims.visibility])
            self._add(SINGLE_LEASE, lease)
            self._add(SINGLE_CLAIMED, lease)
        else:
            self._choose_groups(claims, claims.limit)
            self._add(CLAIM_HEADS, lease)
            self._add(SINGLE_OUTCOME, [])
        return 0


cdef SingleProgram _single_program(Batch batch, StatementTexts texts, str lane, long long number, str name):
    # See `Batch.single`.
    cdef SingleProgram program
    if not _fits_single(batch, texts.state):
        return None
    program = SingleProgram.__new__(SingleProgram)
    program._start_empty(texts)
    if batch.publishes:
        program._publish(batch.publishes[0])
        return program
    program._add_timed(SINGLE_STEP, [0.0, CLAIM_TURNS if batch.claim_sets else 0])
    if batch.acks:
        program._ack(batch.acks[0])
    if batch.claim_sets:
        batch._name_claims(lane, number, name)
        program._claim(batch.claim_sets[0])
    else:
        program._add(SINGLE_OUTCOME, [])
    return program


cdef bint _fits_single(Batch batch, ClientState state) except -1:
    if (batch.others or batch.transactions or batch.has_options or batch.admin is not None
            or batch.cleanup_priority is not None or len(batch.acks) + len(batch.publishes) > 1):
        return False
    if batch.acks and (<Settlement>batch.acks[0]).lease._run_id:
        return False
    return not batch.claim_sets or (not batch.publishes and _is_one_plain_claim_set(batch.claim_sets, state))
