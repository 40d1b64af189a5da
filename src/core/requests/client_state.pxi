# ClientState: what a client remembers from one request to the next. It decides which statements the next program has.

cdef enum:
    # When a line has needed a request, this many more serve the lines too. That saves a second request after each ack.
    LINE_REQUESTS = 16
    # Else one does after this many replies, so that a busy worker asks for its groups too.
    QUIET_REPLIES = 16
    # A refused `LoneProgram` costs a Raft entry, so the next ones are left out. Their number grows with each refusal, unless
    # enough have succeeded in between to pay for it.
    INITIAL_LONE_SKIPS = 16
    MAX_LONE_SKIPS = 1024
    LONE_SUCCESSES = 16

# While a client only publishes, it asks for the time and the hint once in this many seconds, or requests.
cdef double OUTCOME_SECONDS = 0.5
cdef int OUTCOME_REQUESTS = 64


@cython.final
cdef class ClientState:
    """What replies have said about the lines of limits and about lone calls, and when a publish last asked for its outcome."""

    # How many more requests with claims serve the lines.
    cdef int line_requests
    # True if the last of them succeeded, so that the database has the objects of sql/queue/lines.sql.
    cdef bint has_line_objects
    cdef int quiet_replies
    # How many more publishes may leave out `outcome`, and until when.
    cdef int outcomes_to_skip
    cdef double next_outcome_at
    # How many lone calls the last refusal has excluded, how many of them are left, and how many were tried since.
    cdef int lone_skips
    cdef int lone_skips_left
    cdef long long lone_tries
    # If the last request was a lone claim: the token of its message, the hint after its ack, and until when that is recent.
    cdef object claimed_token
    cdef object hint_after_ack
    cdef double hint_until

    cdef bint tries_lone(self) noexcept:
        # Count a request that has a `LoneProgram`, and return whether to send that.
        if self.lone_skips_left:
            self.lone_skips_left -= 1
            return False
        self.lone_tries += 1
        return True

    cdef void on_unusual(self) noexcept:
        if self.lone_tries > LONE_SUCCESSES or not self.lone_skips:
            self.lone_skips = INITIAL_LONE_SKIPS
        else:
            self.lone_skips = min(4 * self.lone_skips, <int>MAX_LONE_SKIPS)
        self.lone_skips_left, self.lone_tries = self.lone_skips, 0

    cdef int on_lone_claim(self, object token, bint group_has_more, double now) except -1:
        self.claimed_token, self.hint_until = token, now + OUTCOME_SECONDS
        self.hint_after_ack = 0 if group_has_more else None
        return 0

    cdef object take_claimed_token(self, double now):
        # Return the token whose ack needs no new hint, or None. Any other request may outdate that of the claim.
        token, self.claimed_token = self.claimed_token, None
        return token if now < self.hint_until else None

    cdef bint serves_lines(self) noexcept:
        return self.line_requests > 0

    cdef bint begin_line_request(self) noexcept:
        # Count a request that serves the lines, and return whether their objects exist.
        cdef bint existed = self.has_line_objects
        self.line_requests -= 1
        # The reply sets this again. If there is none, a restore may have removed the objects.
        self.has_line_objects = False
        return existed

    cdef bint skips_outcome(self, double now) noexcept:
        # Count a request that only publishes, and return whether it may leave out `outcome`.
        if not self.outcomes_to_skip or now >= self.next_outcome_at:
            self.outcomes_to_skip, self.next_outcome_at = OUTCOME_REQUESTS, now + OUTCOME_SECONDS
            return False
        self.outcomes_to_skip -= 1
        return True

    cdef object take_hint(self, object hint, bint found_too_few):
        # Return the hint without what it says of limits. If the next group can be tried, there may be work for any claim.
        if hint is None:
            return None
        if hint + 1 < GROUPS_WAIT:
            self.line_requests = 0
        elif hint + 1 >= TRY_NEXT or found_too_few:
            self.line_requests = LINE_REQUESTS
        elif not self.line_requests:
            self.quiet_replies = (self.quiet_replies + 1) % QUIET_REPLIES
            self.line_requests = self.quiet_replies == 0
        priority = (hint + 1) % TIMER_DUE - 1
        if hint + 1 >= TRY_NEXT:
            priority = max(priority, HIGHEST_PRIORITY)
        return priority + ((hint + 1) & TIMER_DUE)
