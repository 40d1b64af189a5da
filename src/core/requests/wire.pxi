# The numbers and positions that the core and the SQL must agree on. sql/loader.py reads `CONSTANTS` and `ROWS`.

# What a settlement does.
cdef enum:
    OP_ACK = 0
    OP_NACK = 1
    OP_PARK = 2
    OP_DEFER = 3
    OP_EXTEND = 4
    OP_DEAD = 5
    OP_UNCLAIM = 6

ACK, NACK, PARK, DEFER, EXTEND, DEAD, UNCLAIM = OP_ACK, OP_NACK, OP_PARK, OP_DEFER, OP_EXTEND, OP_DEAD, OP_UNCLAIM

# What happens to a publish if a message with its key waits.
cdef enum:
    ALWAYS_PUBLISH = 0
    SKIP = 1
    REPLACE = 2

# The statements of claims know the priorities from 0 to this one.
cdef enum:
    HIGHEST_PRIORITY = 4

# A transaction with claims moves the queue's turn by this much.
cdef enum:
    CLAIM_TURNS = 2

# The hint of a reply is the highest priority that may have work, or -1. The fragment extra_hint adds these to it.
cdef enum:
    TIMER_DUE = 1024
    # A limit has a line.
    GROUPS_WAIT = 2048
    # A line is due.
    TRY_NEXT = 4096

# The claims ahead of a worker's handlers share AHEAD_BYTES of events, and MAX_LARGE events that exceed their share.
AHEAD_BYTES, MAX_LARGE = 16 << 20, 16

# A `claim_run` takes no more messages after this many bytes of events. They are returned as one text, which SQLite limits to 1
# GB (SQLITE_MAX_LENGTH in its source). The runs of a worker end after AHEAD_BYTES.
RUN_BYTES = 256 << 20

# run_claim returns the rest of a run as one text, with this between their fields and events. JSON text cannot contain
# these control characters.
cdef str SEPARATOR = "\x1e\x1d"

# The error of a statement of sql/queue/lone.sql that leaves its request to a fuller form.
UNUSUAL = "rqfast: not the usual case"

# In SQL, {PARK} is 2.
CONSTANTS = {
    "NACK": OP_NACK, "PARK": OP_PARK, "DEFER": OP_DEFER, "EXTEND": OP_EXTEND, "DEAD": OP_DEAD, "UNCLAIM": OP_UNCLAIM,
    "ALWAYS_PUBLISH": ALWAYS_PUBLISH, "SKIP": SKIP, "REPLACE": REPLACE,
    "TIMER_DUE": TIMER_DUE, "GROUPS_WAIT": GROUPS_WAIT, "TRY_NEXT": TRY_NEXT,
    "SEPARATOR": f"char{tuple(map(ord, SEPARATOR))}", "UNUSUAL": f"'{UNUSUAL}'",
}

# The JSON lists that the core sends, each with the function that writes it. In SQL, {publish.key} is 7.
ROWS = {
    # `_full_row`. `ack` is the position of the ack that the message depends on. Only some rows have the last two
    # fields. Plain messages on their way to a hub have only the first two.
    "publish": ("group", "event", "rank", "delay", "headers", "dedup_id", "ack", "key", "if_waiting", "expires"),
    # `_lease_fields`. This is the row of an ack.
    "lease": ("seq", "token", "group"),
    # `Batch._add_settlements`. The argument is a number of seconds, a turn (`unclaim`), or one of the next two rows.
    "settle": ("seq", "token", "group", "op", "argument"),
    # `Settlement._argument`. Only a message that is parked unseen has the turn of its claim.
    "retry": ("seconds", "error", "uncounted", "turn"),
    "dead_letter": ("reason", "error"),
    # `_take_large_events`
    "bound_row": ("position", "row"),
    # `Program._begin`
    "request": ("lane", "number", "messages_before"),
    # `Program._end`
    "share": ("lane", "acks_from", "acks_to", "others_from", "others_to"),
}

cdef Py_ssize_t LEASE_SEQ = ROWS["lease"].index("seq")
cdef Py_ssize_t LEASE_TOKEN = ROWS["lease"].index("token")
cdef Py_ssize_t LEASE_GROUP = ROWS["lease"].index("group")
cdef Py_ssize_t SETTLE_OP = ROWS["settle"].index("op")
cdef Py_ssize_t SETTLE_ARGUMENT = ROWS["settle"].index("argument")
cdef Py_ssize_t UNSEEN_RETRY = len(ROWS["retry"])
cdef Py_ssize_t PUBLISHED_GROUP = ROWS["publish"].index("group")
cdef Py_ssize_t PUBLISHED_EVENT = ROWS["publish"].index("event")
cdef Py_ssize_t DEDUP_ID = ROWS["publish"].index("dedup_id")
cdef Py_ssize_t TIED_ACK = ROWS["publish"].index("ack")
cdef Py_ssize_t IF_WAITING = ROWS["publish"].index("if_waiting")
cdef Py_ssize_t EXPIRES = ROWS["publish"].index("expires")
# The three lengths of a "publish" row: a plain message, one with options, and one with `if_waiting` or `expires`.
cdef Py_ssize_t PLAIN_ROW = ROWS["publish"].index("rank")
cdef Py_ssize_t FULL_ROW = IF_WAITING
cdef Py_ssize_t LONG_ROW = len(ROWS["publish"])

# The headers `parameters` of the statements in which the core looks up a parameter. A test compares them with the files.
PARAMETERS = {
    # Each time these are sent, they get a new `now`.
    "lane_step": ("lane", "number", "now"),
    "lane_step_publishing": ("lane", "number", "now"),
    "lanes_step": ("requests", "now"),
    "clock_step": ("now", "turns", "least_step"),
    "single_step": ("now", "turns"),
    "single_clock": ("now",),
    "stored_message": ("group_id", "event", "now"),
    "stored_publish": ("lane", "number", "now", "group_id", "priority"),
    "stored_ack": ("lane", "number", "now", "seq", "token", "group_id"),
    "stored_ack_first": ("lane", "number", "now", "seq", "token", "group_id"),
    "stored_turn": ("_", "_", "now"),
    "lone_claim": ("lane", "number", "now", "new_token", "visibility"),
    "lone_ack_claim": ("lane", "number", "now", "seq", "token", "group_id", "new_token", "visibility"),
    "lone_ack": ("lane", "number", "now", "seq", "token", "group_id"),
    "lone_nack": ("lane", "number", "now", "seq", "token", "group_id", "seconds"),
    "lone_extend": ("lane", "number", "now", "seq", "token", "group_id", "seconds"),
    # All statements with the fragment has_prefix have `bounds` at the same position as this one.
    "claim_indexed": ("count", "visibility", "bounds", "min_priority", "token"),
}

cdef Py_ssize_t BOUNDS = PARAMETERS["claim_indexed"].index("bounds")

# The stored fields of a message, in the order in which the reads of operators return them (the fragment `fields`).
FIELDS = ("seq", "group_id", "event", "rank", "headers", "published_at", "key")

# The positions in a claimed row. It begins with the fragment `fields`.
cdef enum:
    SEQ, GROUP_ID, EVENT, RANK, HEADERS, PUBLISHED_AT, KEY
    # A claim also returns these (the fragment claim_columns).
    ATTEMPTS, LOCK_EXPIRY, PRIORITY, TURN, MESSAGE_EXPIRY, CLAIMED_FIELDS
    # The rows of a run have one more field: the due time, or the position in the run. Either gives the order within a rank.
    RUN_ORDER = CLAIMED_FIELDS
    # The length of the JSON list that `_lease_row` unpacks.
    SMALL_FIELDS = 9
    # The view stored_head adds the event and two parts of a time.
    TAKEN_FIELDS = SMALL_FIELDS + 3

# The result of the statement `outcome`, with its JSON list unpacked. Only requests on user tables have an answer.
cdef enum:
    RESULT_NUMBER, RESULT_BASE, RESULT_LOST_ACKS, RESULT_LOST_OTHERS, RESULT_TIME, RESULT_HINT, RESULT_ANSWER
    # `operate_outcome` has these instead of the lost settlements.
    RESULT_DONE = RESULT_LOST_ACKS
    RESULT_UPTO = RESULT_LOST_OTHERS
    # The length of that JSON list. The time and the hint follow it. `operate_outcome` has a column for each field.
    PACKED_RESULTS = RESULT_TIME
    OUTCOME_COLUMNS = 3
    ADMIN_COLUMNS = RESULT_HINT + 1

# The row of the fragment stored_outcome. Only that of a claim has the last column.
cdef enum:
    STORED_RESULTS, STORED_TIME, STORED_LEASE
