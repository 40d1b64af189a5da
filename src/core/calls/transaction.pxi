# Transaction: operations that succeed or fail together.


@cython.final
cdef class ResultReader:
    """A reader for the result of a transaction on a user table.

    Args:
        outcome: the last statement of the request. It returns the usual columns and one extra text.
        again: reads it again after a lost reply.
        parameters: of both, after the lane.
        answer: converts that text to the result.
        lost: the error if the guard refuses.
    """

    cdef readonly str outcome
    cdef readonly str again
    cdef readonly list parameters
    cdef readonly object answer
    cdef readonly object lost

    def __init__(self, str outcome not None, str again not None, list parameters not None, answer, lost=None):
        self.outcome = outcome
        self.again = again
        self.parameters = parameters
        self.answer = answer
        self.lost = lost


@cython.final
cdef class Transaction(Operation):
    """Settlements, messages and user statements that commit together.

    The settlements are acks, or a dead letter with user statements.

    With one ack, the messages are written only if the ack succeeds. With user statements or several acks it is
    `guarded`: a part that fails rolls back the whole request. It is then sent again, `exclusive`, in its own request.

    With a `reader`, it works on a user table, has no settlements and is always exclusive. Each item of `table_statements` is a
    (name, text, parameters) that runs before the messages, and each of `claims` runs after the user's statements. The
    lane is passed as their first parameter.

    Without settlements and messages, and with a `reader`, the result belongs to the transaction itself.

    Each item of `statements` is a pair: the name in errors, and [text, *parameters]. `notifies` has the keys of other
    queues and of user tables that the statements publish to.
    """

    cdef readonly list settlements
    cdef readonly list publishes
    cdef readonly list statements
    cdef readonly list table_statements
    cdef list claims
    cdef readonly ResultReader reader
    cdef readonly bint guarded
    cdef readonly bint exclusive
    cdef readonly Py_ssize_t size
    cdef readonly list notifies
    # The names of its statements in the last request.
    cdef list names
    # The most risky transactions in its batch, including itself. A rollback lowers it.
    cdef Py_ssize_t max_together

    def __cinit__(self):
        self.kind = IS_TRANSACTION
        self.max_together = PY_SSIZE_T_MAX

    def __init__(self, list settlements not None, list publishes not None, list statements not None, list table_statements=None,
                 ResultReader reader=None, list notifies=None, list claims=None):
        cdef Settlement settlement
        cdef Publish publish
        self.settlements = settlements
        self.publishes = publishes
        self.statements = statements
        self.table_statements = table_statements
        self.claims = claims or []
        self.reader = reader
        self.notifies = notifies or []
        self.guarded = bool(statements) or len(settlements) > 1
        self.exclusive = self.has_grace = reader is not None
        for settlement in settlements:
            settlement.in_transaction = True
            self.has_grace |= settlement.has_grace
            self.size += settlement._size()
        for publish in publishes:
            publish.in_transaction = True
            if settlements and not self.guarded:
                publish.ack = settlements[0]
            self.size += publish.size
        for _, statement in statements:
            for value in statement:
                self.size += len(value) if isinstance(value, (str, bytes, list)) else 8

    def __len__(self):
        return (len(self.settlements) + len(self.publishes)) or 1

    cdef bint _needs_any(self, set lost) except -1:
        # Return whether one of its acks is at a position in `lost`. If `lost` is None, every ack counts as lost.
        return any([lost is None or place in lost for place in self._positions_of(True)])

    cdef list _positions_of(self, bint acks):
        # The positions of its acks in the request, or of its other settlements.
        cdef Settlement one
        return [one.position for one in self.settlements if (one.op == OP_ACK) == acks]

    cdef list _new_ids(self):
        # Return the dedup ids for which the request must fail if they are known. Otherwise a repeated publish would skip its
        # message, but run the user's statements again. Ids of messages with `if_waiting` are left out. They are always new, and
        # the statements run whether a message with that key waits or not.
        cdef Publish publish
        if not self.statements or self.settlements or self.reader is not None or self.stream is not None:
            return []
        return [publish.dedup_id for publish in self.publishes if publish.dedup_id is not None and not publish.if_waiting]

    cdef bint _has_own_result(self):
        return self.reader is not None or not (self.settlements or self.publishes)

    cdef bint _only_publishes(self) except -1:
        return not self.settlements and not self._has_own_result()

    cdef bint _is_new(self) except -1:
        # True if it adds messages to any queue or table, and finishes none.
        return not self.settlements and self.reader is None and bool(self.publishes or self.notifies)

    cdef bint _is_abandoned(self) except -1:
        if self._has_own_result():
            return Operation._is_abandoned(self)
        return (<Operation>(self.settlements or self.publishes)[0])._is_abandoned()

    cdef int _read_result(self, object text) except -1:
        # The request was applied. If the reader cannot convert the result, only this transaction gets the error.
        try:
            answer = None if self.reader is None else self.reader.answer(text)
        except Exception as error:
            raise_interrupt(error)
            return Operation._fail(self, error)
        return Operation._succeed(self, answer)

    cdef int _fail(self, object error) except -1:
        cdef Operation call
        if self._has_own_result():
            return Operation._fail(self, error)
        for call in self.settlements + self.publishes:
            call._fail(_copy(error))
        return 0
