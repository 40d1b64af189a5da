# Request: what a client wants from the database with one number of one lane, and the reply.


@cython.final
cdef class ClaimSet:
    """Claims with the same visibility and options, which share a token. Or one claim of runs."""

    cdef double visibility
    cdef ClaimOptions options
    cdef Py_ssize_t limit
    # See `Claim`. In a hub, `depth` and `ahead_of` are 0.
    cdef Py_ssize_t runs
    cdef Py_ssize_t depth
    cdef Py_ssize_t ahead_of
    cdef list claims
    cdef str token
    cdef str worker

    cdef object _kind(self):
        return None if self.options.groups is None else self.options.groups[0]

    cdef object _chosen(self):
        # The names of the groups, or the bounds of their prefix, as JSON.
        return None if self.options.groups is None else self.options.groups[1]

    cdef Py_ssize_t _groups(self):
        return (self.runs or 1) if self.options.run else self.limit

    cdef tuple _key(self):
        # Sets with equal keys can share a statement.
        return (self.token if self.options.run else None), self.visibility, self.options


@cython.final
cdef class Request:
    """What a lane wants from the database, with its next number. Without more it only uses up the number.

    Lists of rows that the statements take unchanged are JSON texts, which are joined when requests are merged.
    """

    cdef readonly str lane
    cdef readonly long long number
    # Settlements. `acked` has the leases of the acks.
    cdef list acked
    cdef Py_ssize_t ack_count
    cdef bint acks_runs
    # True if the client knows that it acks each run from its head on, in order. A hub never knows that.
    cdef bint runs_in_order
    cdef str others
    cdef Py_ssize_t other_count
    # What the others do, such as NACK.
    cdef set actions
    cdef bint settles_runs
    cdef bint refunds
    # None of them occurs twice.
    cdef list settled_groups
    # Messages. They are rows if any has options, else `Publish` objects.
    cdef list publishes
    cdef list plain_publishes
    cdef readonly Py_ssize_t publish_count
    # The priority of each of their groups.
    cdef dict priorities
    cdef bint has_options
    cdef str dedup_ids
    cdef double window
    cdef bint has_dependents
    # The highest `if_waiting` of the messages, and whether any of them expires.
    cdef int if_waiting
    cdef bint expires
    # Claims.
    cdef list claims
    cdef object cleanup_priority
    # Statements of the user are pairs of a name and [text, *parameters]. They need these settlements and new dedup ids.
    cdef readonly list after_claims
    cdef list needed_acks
    cdef list needed_others
    cdef list new_ids
    # In a hub: the seqs that it settles.
    cdef set settled_seqs
    # A request with any of these has its own transaction.
    cdef bint is_admin
    cdef list before_publishes
    cdef tuple outcome
    cdef list outcome_again

    def __init__(self, str lane not None, long long number):
        self.lane = lane
        self.number = number
        self.actions = set()
        self.claims = []
        self.after_claims = []
        self.needed_acks = []
        self.needed_others = []
        self.new_ids = []

    @property
    def acks(self):
        """The rows of the acks as JSON."""
        return _json(_ack_rows(self.acked or []))

    cdef int _set_others(self, list rows) except -1:
        self.others, self.other_count = _json(rows), len(rows)
        self.actions = {row[SETTLE_OP] for row in rows}
        self.settles_runs = any([_run_id_of(token) for token in {row[LEASE_TOKEN] for row in rows}])
        self.refunds = any([_is_unused(row) for row in rows])
        return 0


@cython.final
cdef class Reply:
    """The part of a transaction's result that belongs to one request.

    `base` is the last seq before those of its messages, `time` is the queue's time, and `hint` the highest priority that
    may have work, or -1. `TIMER_DUE` is added if a timer is due. The sets have the positions of the lost settlements. An ack
    that was out of order in its run is also listed as -1-position. `known_seqs` has the seqs of the messages with a dedup
    id, by their positions. `found` has the leases or rows of each claim set. `answer` is the text of a request on a user
    table, or the row of an admin operation.
    """

    cdef readonly object base
    cdef readonly double time
    cdef readonly object hint
    cdef readonly set lost_acks
    cdef readonly set lost_others
    cdef readonly dict known_seqs
    cdef list found
    cdef readonly object answer

    @property
    def claimed(self):
        """The rows of each claim set, as a hub passes them on."""
        return [[_row_of(one) if type(one) is Lease else one for one in rows] for rows in self.found]
