# Admin operations, such as pause and purge. Each has its own batch.

# The maximum number of messages in one transaction. More would delay all requests behind it.
cdef enum:
    ROWS_PER_STEP = 2000


@cython.final
cdef class AdminOperation(Operation):
    """An operation of sql/operate/, applied to one or more groups, to messages given by their seqs, or to the queue.
    For schedules, `group` has the parameter ?2 of their statements.

    With many messages it runs in steps of at most `step`. Other operations may run between two steps, but admin
    operations may not. `answer` converts the number of messages to the caller's result.
    """

    cdef readonly str operation
    cdef readonly object group
    cdef readonly list seqs
    cdef readonly object answer
    cdef readonly object limit
    cdef readonly long long done
    cdef readonly bint has_more_steps
    cdef public Py_ssize_t step
    cdef str group_list
    cdef Py_ssize_t at
    cdef object after
    cdef object bound

    def __cinit__(self):
        self.kind = IS_ADMIN

    def __init__(self, str operation not None, answer, group=None, list seqs=None, limit=None):
        self.operation = operation
        self.answer = answer
        self.group = group
        self.group_list = None if group is None else _json(group if type(group) is list else [group])
        self.seqs = seqs
        self.limit = limit
        self.after = -(1 << 63)
        self.step = ROWS_PER_STEP

    cdef list _parameters(self, str lane):
        # For the next step: lane, group, seqs, bounds, row limit.
        cdef list chunk
        left = self.step if self.limit is None else min(self.step, self.limit - self.done)
        if self.seqs is None:
            return [lane, self.group_list, None, self.after, self.bound, left]
        if self.operation in ("delete", "dead_letter"):
            return [lane, None, self.seqs[0], None, None, 1]
        chunk = self.seqs[self.at:self.at + self.step]
        return [lane, self.group_list, _json(chunk), min(chunk, default=0), max(chunk, default=0), left]

    cdef int _apply_step(self, list row) except -1:
        self.done += 0 if row[RESULT_DONE] is None else row[RESULT_DONE]
        self.bound = row[RESULT_BASE]
        self.after = row[RESULT_UPTO]
        self.at += self.step
        self.has_more_steps = self.at < len(self.seqs) if self.seqs is not None else self.after is not None
        if self.limit is not None and self.done >= self.limit:
            self.has_more_steps = False
        if not self.has_more_steps:
            self._succeed(self.answer(self.done))
        return 0

    cdef int _fail(self, object error) except -1:
        self.has_more_steps = False
        return Operation._fail(self, error_after_steps(error, self.done) or error)


def error_after_steps(error, long long done):
    """Return the error that replaces this one if earlier steps have changed `done` messages. None if it stays true."""
    if not done or not isinstance(error, (Unavailable, Closed, OutcomeUnknown)):
        return None
    stopped = OutcomeUnknown(f"stopped after {done} messages; call again for the rest: {error}")
    stopped.__cause__ = error
    return stopped


cdef int _check_operated(list row) except -1:
    if type(row[RESULT_BASE]) not in (int, float, type(None)):
        raise MalformedReply("the bound of an operating call is no number")
    for value in (row[RESULT_DONE], row[RESULT_UPTO]):
        if type(value) not in (int, type(None)):
            raise MalformedReply("the count of an operating call is no number")
    return 0
