# SingleProgram: the statements of one plain call that has a transaction in a SQLite file for itself.


@cython.final
cdef class SingleProgram:
    """The statements of one plain publish or claim, or of one ack, which can be that of the claim.

    It is a short `Program` without a lane, for a process that writes the file itself and so never repeats a request.
    """

    cdef readonly list names
    cdef StatementTexts texts
    cdef list sql
    cdef bint publishes
    cdef bint acks
    cdef bint claims
    cdef double visibility

    def statements(self, double now):
        """Return the statements, each as [text, *parameters]."""
        (<list>self.sql[0])[1] = now
        return self.sql

    def replies(self, list slots not None):
        """Return a list with the reply. `slots` has the rows of each statement."""
        cdef Reply reply = Reply.__new__(Reply)
        reply.lost_acks, reply.lost_others, reply.known_seqs, reply.claimed = set(), set(), {}, []
        last_seq, reply.time, hint = slots[-1][0]
        reply.hint = self.texts.state.take_hint(hint, self.claims and not slots[-3])
        if self.publishes:
            reply.base = last_seq - 1
        if self.acks and not slots[1]:
            reply.lost_acks.add(0)
        if self.claims:
            reply.claimed.append(_unpacked_leases(slots[-3], reply.time + self.visibility))
        return [reply]

    cdef int _add(self, int statement, list parameters) except -1:
        self.names.append(STATEMENTS[statement])
        self.sql.append([self.texts.texts[statement]] + parameters)
        return 0

    cdef int _publish(self, Publish call) except -1:
        self.publishes = True
        self._add(SINGLE_CLOCK, [0.0])
        self._add(SINGLE_PUBLISH, [call.group, call.text])
        self._add(SINGLE_GROUP, [call.group, call.priority])
        self._add(SINGLE_OUTCOME, [])
        return 0

    cdef int _ack(self, Settlement call) except -1:
        self.acks = True
        self._add(SINGLE_ACK, [call.lease.seq, call._token(), call.lease.group_id])
        self._add(GROUPS_READY, [_json({call.lease.group_id: 0})])
        self._add(GROUPS_DRAIN, [])
        return 0

    cdef int _claim(self, ClaimSet claims) except -1:
        # The general program adds its statements to the same lists.
        cdef Program general = Program.__new__(Program)
        self.claims, self.visibility = True, claims.visibility
        general.texts, general.names, general.sql = self.texts, self.names, self.sql
        if claims._kind() == "indexed":
            general._add_indexed(WAKE_INDEXED, [claims.limit + EXTRA_GROUPS_TO_WAKE, None, claims.group_filter[1]])
        else:
            self._add(WAKE_DUE, [claims.limit + EXTRA_GROUPS_TO_WAKE])
        general._choose_groups(claims, claims.limit)
        self._add(CLAIM_HEADS, [claims.token, claims.visibility])
        return 0
