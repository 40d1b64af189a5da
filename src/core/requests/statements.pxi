# The statements of a queue, and the list of them that each form of a program fills.

# The statements of sql/queue/ that the core sends.
cpdef enum _Statement:
    LANE_STEP, LANE_STEP_PUBLISHING, CLOCK_STEP, ACK_VERDICT, GUARD, ACK_DELETE, SETTLE_VERDICT
    SETTLE_DEAD, SETTLE_BACK, SETTLE_EXTEND, RETURNED_EXPIRE, GROUPS_FREE, GROUPS_DRAIN, PUBLISH_PLAIN, PUBLISH_GROUPS
    DEDUP_PRUNE, DEDUP_TAKE, DEDUP_GUARD, PUBLISH_FULL, PUBLISH_FULL_GROUPS, PUBLISH_READY, DEDUP_SEQS, DEDUP_SEQS_AGAIN
    PUBLISH_BOUND, PUBLISH_BOUND_ROWS
    PUBLISH_WAITING, PUBLISH_EXPIRES, PUBLISH_TIMER, WAKE_DUE
    # `Program._serve_lines` sends all from ROOM to LEAVING_DO.
    ROOM, LIMIT_FREE, G_LINE, OPENING, OPENING_DO, LEAVING, LEAVING_DO
    LINE_PICK, LINE_GATHER, LINE_OPEN, LINE_CLOSE, ASK_PASSED, ASK_LIST, ASK_PREFIX, ASK_INDEXED, ASK_END
    LIMIT_REFUND, TURN_REFUND, CLAIM_SURPLUS_REFUND, CLAIM_SURPLUS
    CLAIM_ANY, CLAIM_HIGH, CLAIM_HEADS, CLAIM_SELECT, CLAIM_READ, CLAIM_READ_BARE, TIDY, TIDY_HIGH
    OUTCOME, OUTCOME_HIGH, OUTCOME_AGAIN
    RUN_PICK, RUN_CLAIM, RUN_READ, RUN_READ_BARE, RUN_ACK_VERDICT, RUN_ACK_DELETE, RUN_ACK_ORDER
    RUN_SETTLE_VERDICT, RUN_CUT, RUN_ADVANCE
    CLAIM_LIST, CLAIM_PREFIX, WAKE_INDEXED, CLAIM_INDEXED, CLAIM_INDEXED_HIGH
    LANES_STEP, LANES_TOKENS, LANES_CLAIM_HEADS, LANES_LOST
    SINGLE_CLOCK, SINGLE_PUBLISH, SINGLE_GROUP, SINGLE_STEP, SINGLE_HELD, SINGLE_ACK, SINGLE_NACK, SINGLE_FREE
    SINGLE_CLAIM, SINGLE_OUTCOME
    STORED_MESSAGE, STORED_PUBLISH, STORED_ACK, STORED_ACK_FIRST, STORED_TURN
    STORED_CLAIM_ANY, STORED_CLAIM_LIST, STORED_CLAIM_PREFIX, STORED_CLAIM_INDEXED
    LONE_CLAIM, LONE_ACK_CLAIM, LONE_ACK, LONE_NACK, LONE_EXTEND

STATEMENTS = tuple([name.lower() for name in _Statement.__members__])
# For each statement, the position of `now` in [text, *parameters], or None.
cdef tuple NOW_POSITIONS = tuple([
    1 + PARAMETERS[name].index("now") if "now" in PARAMETERS.get(name, ()) else None for name in STATEMENTS])
# The SQL with which the fragment has_prefix computes the length of a prefix. `for_prefix` replaces it with a number.
cdef str PREFIX_LENGTH = f"length(?{1 + BOUNDS}->>0)"

cdef enum:
    # How many more groups a claim marks as claimable than it wants.
    EXTRA_GROUPS_TO_WAKE = 256


def for_prefix(str text not None, str bounds not None):
    """Return a statement with the length of a prefix as a number, without which SQLite would not use its index."""
    return text.replace(PREFIX_LENGTH, str(len(_loads(bounds)[0])))


@cython.final
cdef class StatementTexts:
    """The SQL statements of one queue, as plain text for SQLite or as encoded JSON for HTTP.

    `operate` has those of admin operations. Each gets the common parameters up to the last one it names. `operations` has
    the names of each operation's statements, in order.

    The texts never change. Each client has its own instance, and `state` is that client's.
    """

    cdef list texts
    cdef readonly bint as_json
    cdef dict operate
    cdef dict used  # The encoded text and the number of parameters of each operation so far.
    cdef dict operations
    cdef dict statements
    cdef ClientState state

    def __init__(self, dict statements, bint as_json, dict operate=None, dict operations=None):
        self.state = ClientState()
        self.as_json = as_json
        self.statements = statements
        self.operations = operations or {}
        self.texts = [_Fragment(_dumps(statements[name])) if as_json else statements[name] for name in STATEMENTS]
        self.operate = statements | operate if operate else {}
        self.used = {}

    cdef list operation(self, str name, list parameters):
        if name not in self.used:
            text, count = self.operate[name], 9
            while count and f"?{count}" not in text:
                count -= 1
            self.used[name] = _Fragment(_dumps(text)) if self.as_json else text, count
        text, count = self.used[name]
        return [text] + parameters[:count]

    def on_unusual(self):
        """Note that the database has refused a `LoneProgram`. The next requests get their full form at once."""
        self.state.on_unusual()

    @property
    def has_line_objects(self):
        """True if the client knows that the database has the objects of sql/queue/lines.sql."""
        return self.state.has_line_objects

    @has_line_objects.setter
    def has_line_objects(self, bint value):
        self.state.has_line_objects = value


cdef class StatementList:
    """Statements with their parameters, in the order in which a transaction runs them."""

    cdef readonly list names
    cdef StatementTexts texts
    cdef list sql
    # One (statement, position) for each parameter `now`.
    cdef list timed

    cdef int _start_empty(self, StatementTexts texts) except -1:
        self.texts = texts
        self.names = []
        self.sql = []
        self.timed = []
        return 0

    def statements(self, double now):
        """Return the statements, each as [text, *parameters].

        Only `now` changes from call to call. So a repeated request is the same one, but its times count from when it is
        applied.
        """
        return self._at(now)

    cdef list _at(self, object now):
        cdef list statement
        cdef Py_ssize_t position
        for statement, position in self.timed:
            statement[position] = now
        return self.sql

    cdef int _add(self, int statement, list parameters) except -1:
        self.names.append(STATEMENTS[statement])
        self.sql.append([self.texts.texts[statement]] + parameters)
        return 0

    cdef int _add_timed(self, int statement, list parameters) except -1:
        # Add a statement that has the parameter `now`, which `statements` sets for each sending. It must be listed in
        # `PARAMETERS`, which says where that parameter is.
        self._add(statement, parameters)
        self.timed.append((self.sql[-1], NOW_POSITIONS[statement]))
        return 0

    cdef int _add_indexed(self, int statement, list parameters) except -1:
        name = STATEMENTS[statement]
        return self._add_all([(name, [for_prefix(self.texts.statements[name], parameters[BOUNDS])] + parameters)])

    cdef int _add_all(self, list statements) except -1:
        for name, statement in statements:
            self.names.append(name)
            self.sql.append(statement)
        return 0

    cdef int _lease_groups(self, ClaimSet claims, Py_ssize_t count) except -1:
        kind, min_priority = claims._kind(), claims.options.min_priority
        parameters = [count, claims.visibility, claims._chosen(), min_priority, claims.token]
        if kind is None:
            self._add(CLAIM_HIGH if min_priority else CLAIM_ANY, parameters)
        elif kind == "indexed":
            self._add_indexed(CLAIM_INDEXED_HIGH if min_priority else CLAIM_INDEXED, parameters)
        else:
            self._add(CLAIM_LIST if kind == "list" else CLAIM_PREFIX, parameters)
        if claims.options.is_ahead:
            size, large = ahead_limits(count, claims.ahead_of)
            parameters = [size, claims.visibility, large, claims.token]
            self._add(CLAIM_SURPLUS_REFUND, parameters)
            self._add(CLAIM_SURPLUS, parameters)
        return 0


def ahead_limits(Py_ssize_t count, Py_ssize_t ahead_of):
    """Return the size above which an event is large, and how many of those a claim of `count` may take. See `Claim`."""
    in_flight = max(count, ahead_of)
    return AHEAD_BYTES // in_flight, max(1, MAX_LARGE * count // in_flight)
