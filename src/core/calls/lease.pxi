# Lease: a claimed message.

import dataclasses as _dataclasses

cdef extern from "Python.h":
    void PyObject_GC_Track(object)
    void PyObject_GC_UnTrack(object)
    bint PyObject_GC_IsTracked(object)


def _no_clock():
    return 0.0


cdef object _default_clock = _no_clock


def set_default_clock(clock):
    """Set the clock for leases that no transport of this process created (unpickled or made by hand)."""
    global _default_clock
    _default_clock = clock


def _dataclass_fields():
    # Lease replaces a dataclass. This keeps dataclasses.replace(), fields() and asdict() working.
    fields = _dataclasses.make_dataclass("Lease", [
        ("seq", int), ("group_id", str), ("event", object), ("token", str, _dataclasses.field(default=""))])
    return fields.__dataclass_fields__


@cython.final
cdef class SharedExpiry:
    """The expiry time of a run. Its leases share it because they are extended together."""

    cdef double ends_at
    cdef Py_ssize_t length


# An event may contain another lease. The trashcan frees a long chain of them without deep recursion.
@cython.final
@cython.freelist(2048)
@cython.trashcan(True)
cdef class Lease:
    """A claimed message. Its token owns it until `expires_at`.

    `claim` returns leases. Create one with `Lease(seq, group_id, event, token)` in tests, or to settle a message that
    another process claimed. An empty token owns nothing. Leases with equal seq, group, event and token are equal.
    """

    __dataclass_fields__ = _dataclass_fields()
    __class_getitem__ = classmethod(GenericAlias)
    __match_args__ = ("seq", "group_id", "event", "token")

    cdef readonly long long seq
    cdef readonly str group_id
    cdef readonly str token
    cdef readonly int attempts
    cdef readonly int priority
    cdef readonly long long rank
    cdef readonly long long fence
    cdef double _expires_at
    # When the message expires unless a handler gets it. 0 means never.
    cdef double _message_expiry
    cdef readonly object published_at
    cdef readonly str key
    cdef object _raw
    cdef object _headers
    cdef object _event
    cdef bint _decoded
    # True if a `Worker` has claimed the lease. Its settlements then get `Operation.has_grace`.
    cdef bint _is_workers
    cdef object _decode
    cdef object _clock
    cdef str _worker
    # Only the leases of a run have these: the turn at the end of the run's token, the lease's position in the run, and the
    # expiry that they all share.
    cdef long long _run_id
    cdef Py_ssize_t _place
    cdef SharedExpiry _term

    def __cinit__(self):
        # `Lease.__new__` skips `__init__`. Settlements use both fields as str, and do not check for None.
        self.group_id = ""
        self.token = ""

    def __init__(self, seq, group_id, event, token=""):
        if isinstance(seq, bool) or not isinstance(seq, int):
            raise TypeError(f"seq must be an int, got {type(seq).__name__}")
        if not isinstance(group_id, str) or not isinstance(token, str):
            raise TypeError("group_id and token must be str")
        if not -(1 << 63) <= seq < (1 << 63):
            raise InvalidMessage(f"seq must fit in 64 bits, got {seq}", "seq")
        _utf8_size(group_id, "group_id")
        _utf8_size(token, "token")
        self.seq = seq
        self.group_id = group_id
        self.token = token
        self._run_id = _run_id_of(token)
        self._event = event
        self._decoded = True

    @property
    def expires_at(self):
        """When the lease ends, on the queue's clock (float). Those of a run end together."""
        return self._expiry()

    cdef double _expiry(self):
        return self._expires_at if self._term is None else self._term.ends_at

    cdef int _extend(self, double ends_at) except -1:
        self._expires_at = ends_at
        if self._term is not None:
            self._term.ends_at = ends_at
        return 0

    @property
    def event(self):
        """The event, decoded on first access. If the decoder raises an error, the lease stays unchanged."""
        if not self._decoded:
            self._event = self._decode(self._text())
            self._decoded = True
            _track(self)
        return self._event

    @property
    def raw(self):
        """The event exactly as it was encoded (str). A compressed event is unpacked first, which can fail."""
        if self._raw is None:
            self._raw = dump_json(self._event).decode()
        return self._text()

    cdef object _text(self):
        # `_raw` is the stored text until somebody reads the event.
        self._raw = unpack_event(self._raw)
        return self._raw

    @property
    def headers(self):
        """The headers of the message (dict, empty if it has none)."""
        if type(self._headers) is str:
            self._headers = _loads(self._headers)
        elif self._headers is None:
            self._headers = {}
        return self._headers

    @property
    def worker_id(self):
        """The `worker_id` of the claim (str). For a lease made by hand, the name in its token."""
        if self._worker is not None:
            return self._worker
        return worker_of_token(self.token)

    def remaining(self):
        """Return the seconds until the lease ends, by this process's clock (float, 0.0 if it ended)."""
        clock = _default_clock if self._clock is None else self._clock
        return max(0.0, self._expiry() - <double>clock())

    def __eq__(self, other):
        if type(other) is not Lease:
            return NotImplemented
        cdef Lease that = <Lease>other
        if self.seq != that.seq or self.token != that.token or self.group_id != that.group_id:
            return False
        if self._raw is not None and that._raw is not None:
            try:
                return self._raw == that._raw or self._text() == that._text()
            except ValueError as error:
                raise_interrupt(error)
                return False
        return self.event == that.event

    def __hash__(self):
        return hash((self.seq, self.group_id, self.token))

    def __repr__(self):
        # Omit the event and the token. With the token, anyone could settle it.
        return (f"Lease(seq={self.seq}, group_id={self.group_id!r}, attempts={self.attempts}, "
                f"expires_at={self._expiry()!r})")

    def __copy__(self):
        cdef Lease copy = Lease.__new__(Lease)
        _fill_lease(copy, self._state())
        copy._decode = self._decode
        copy._clock = self._clock
        copy._term = self._term
        copy._place = self._place
        return copy

    def __deepcopy__(self, memo):
        cdef Lease copy = self.__copy__()
        if self._decoded:
            import copy as copy_module
            copy._event = copy_module.deepcopy(self._event, memo)
        if type(self._headers) is dict:
            copy._headers = dict(self._headers)
        return copy

    def __replace__(self, **changes):
        """Return a changed copy, for copy.replace()."""
        fields = {"seq": self.seq, "group_id": self.group_id, "token": self.token}
        if "event" not in changes:
            fields["event"] = self.event
        return Lease(**(fields | changes))

    cdef tuple _state(self):
        return (self.seq, self.group_id, self.token, self.attempts, self.priority, self.rank, self.fence,
                self._expiry(), self.published_at, self._raw, self._headers, self._event, self._decoded, self._worker,
                self.key)

    def __reduce__(self):
        # The decoder may not be picklable, so decode now and pickle the event.
        if not self._decoded and self._decode is not load_json:
            try:
                self.event
            except Exception as error:
                raise_interrupt(error)
                # Pickling must not fail on an event that cannot be decoded. Keep the decoder, so that the code that reads the
                # event gets the error.
                return _lease_from_state, (self._state(), self._decode)
        return _lease_from_state, (self._state(),)


def has_expired(Lease lease not None):
    """Return whether the `expires` of a message has passed since its first claim, so that no handler must get it."""
    # The margin is there because JSON may have rounded the expiry. If the client returned a message that has not yet expired in
    # the database, it would claim that message again and again.
    return _may_expire(lease) and <double>lease._clock() > lease._message_expiry + 1e-5


def may_expire(Lease lease not None):
    """Return whether this is the first claim of a message that has `expires`."""
    return _may_expire(lease)


cdef inline bint _may_expire(Lease lease) noexcept:
    return lease.attempts == 1 and lease._message_expiry != 0


def event_size(Lease lease not None):
    """Return about how many bytes the event of a lease has as JSON. This neither unpacks it nor fails."""
    return _unpacked_size(lease.raw if lease._raw is None else lease._raw)


def worker_of_token(str token not None):
    """Return the name of the worker in a token (str)."""
    name = token[1:] if token.startswith("~") else token
    return name.rpartition(":")[0]


cdef long long _run_id_of(str token) except -1:
    # Return the number after the "+" in a run's token (see sql/queue/runs.sql), or 0.
    name, plus, turn = token.rpartition("+")
    if not plus or not (turn.isascii() and turn.isdigit()) or len(turn) > 18:
        return 0
    return int(turn)


def _lease_from_state(state, decode=None):
    cdef Lease lease = Lease.__new__(Lease)
    _fill_lease(lease, state)
    lease._decode = load_json if decode is None else decode
    _track(lease)
    return lease


cdef void _fill_lease(Lease lease, tuple state) except *:
    (lease.seq, lease.group_id, lease.token, lease.attempts, lease.priority, lease.rank, lease.fence,
     lease._expires_at, lease.published_at, lease._raw, lease._headers, lease._event, lease._decoded,
     lease._worker, lease.key) = state
    # Repeat the checks of `__init__`, because a pickle can contain anything.
    if lease.group_id is None or lease.token is None:
        raise TypeError("group_id and token must be str, got None")
    _utf8_size(lease.group_id, "group_id")
    _utf8_size(lease.token, "token")
    lease._run_id = _run_id_of(lease.token)


cdef inline Lease _new_lease():
    cdef Lease lease = Lease.__new__(Lease)
    # A new lease cannot be part of a cycle. Untracking it saves the garbage collector time in large claims.
    PyObject_GC_UnTrack(lease)
    return lease


cdef Lease _lease_from_row(list row):
    cdef Lease lease = _new_lease()
    lease.seq = row[SEQ]
    lease.group_id = row[GROUP_ID]
    lease._raw = row[EVENT]
    lease.attempts = row[ATTEMPTS]
    lease.rank = row[RANK]
    lease._headers = row[HEADERS]
    lease.published_at = None if row[PUBLISHED_AT] is None else float(row[PUBLISHED_AT])
    lease.key = row[KEY]
    lease._expires_at = row[LOCK_EXPIRY]
    lease.priority = 0 if row[PRIORITY] is None else row[PRIORITY]
    lease.fence = 0 if row[TURN] is None else row[TURN]
    lease._message_expiry = row[MESSAGE_EXPIRY] or 0.0
    return lease


cdef list _heads_from_rows(list rows, str token, object decode, object clock):
    # Return leases in the order of their seqs. `rows` is one of `Reply.found`.
    cdef Lease lease
    cdef list leases = []
    cdef long long last = 0
    cdef bint is_sorted = True
    for row in rows:
        lease = <Lease>row if type(row) is Lease else _lease_from_row(row)
        lease.token, lease._decode, lease._clock = token, decode, clock
        is_sorted &= last <= lease.seq
        last = lease.seq
        leases.append(lease)
    return leases if is_sorted else sorted(leases, key=_seq_of)


def _seq_of(Lease lease not None, /):
    return lease.seq


cdef list _runs_from_rows(list rows, str claim_token, bint is_workers, object decode, object clock):
    # Return the leases of runs. `rows` must be sorted by group, and in claim order within each. The tokens are computed here,
    # and must equal those that run_pick in sql/queue/runs.sql has stored.
    cdef Lease lease = None
    cdef SharedExpiry term
    cdef list leases = [], row
    cdef str token
    for row in rows:
        if lease is None or row[GROUP_ID] != lease.group_id:
            term = SharedExpiry.__new__(SharedExpiry)
            term.ends_at = row[LOCK_EXPIRY]
            token = f"{claim_token}{row[SEQ]}+{row[TURN]}" if is_workers else f"{claim_token}{row[TURN]}"
        lease = _lease_from_row(row)
        lease.token, lease._decode, lease._clock = token, decode, clock
        lease._run_id = lease.fence
        lease._place = term.length
        lease._term = term
        term.length += 1
        leases.append(lease)
    return leases


cdef int _track(Lease lease) except -1:
    if not PyObject_GC_IsTracked(lease):
        PyObject_GC_Track(lease)
    return 0
