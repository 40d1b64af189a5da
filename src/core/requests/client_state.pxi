# ClientState: what a client remembers from one request to the next. It decides which statements the next program has.

cdef enum:
    # Groups that wait for a limit stand in its line, and extra statements let them out (sql/queue/lines.sql). Once a reply
    # shows that these are needed, this many requests include them. Otherwise each ack that frees a place would cost a second
    # request.
    LINE_REQUESTS = 16
    # While a line exists but no claim lacks work, one request includes them after this many replies. Otherwise a worker that is
    # busy with other groups would never ask for those in the line.
    QUIET_REPLIES = 16
    # A refused `LoneProgram` costs a Raft entry, so the next calls get their fuller form at once. Their number grows with each
    # refusal. It starts again at INITIAL_LONE_SKIPS if LONE_SUCCESSES lone programs have succeeded in between.
    INITIAL_LONE_SKIPS = 16
    MAX_LONE_SKIPS = 1024
    LONE_SUCCESSES = 16

# The statement `outcome` returns the queue's time and the hint. A client that only publishes leaves it out, but sends it again
# after this many seconds or requests, so that it still notices due timers.
cdef double OUTCOME_SECONDS = 0.5
cdef int OUTCOME_REQUESTS = 64


@cython.final
cdef class ClientState:
    """What replies have said about the lines of limits and about lone calls, and when a publish last asked for its outcome."""

    # How many more requests with claims serve the lines.
    cdef int line_requests
    # True if the last request that served the lines succeeded. The database then has the objects of sql/queue/lines.sql, and
    # the next such request need not create them.
    cdef bint has_line_objects
    cdef int quiet_replies
    # How many more publishes may leave out `outcome`, and until when.
    cdef int outcomes_to_skip
    cdef double next_outcome_at
    # How many calls skip their `LoneProgram` after the last refusal, how many of these skips are left, and how many lone
    # programs were sent since that refusal.
    cdef int lone_skips
    cdef int lone_skips_left
    cdef long long lone_tries
    # lone_ack returns no hint. So if the last request was a lone claim, keep the token of its message, the hint that will be
    # true after its ack, and the time at which that hint is too old.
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
        # Return the token of the last lone claim if its hint is still recent, else None. Forget it in any case, because the
        # request that is being made may outdate that hint.
        token, self.claimed_token = self.claimed_token, None
        return token if now < self.hint_until else None

    cdef bint serves_lines(self) noexcept:
        return self.line_requests > 0

    cdef bint begin_line_request(self) noexcept:
        # Count a request that serves the lines, and return whether their objects exist.
        cdef bint existed = self.has_line_objects
        self.line_requests -= 1
        # `Program.replies` sets this again. If the request fails, a restore may have removed the objects, so the next request
        # creates them.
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
        # Note from a hint whether the next requests must serve the lines, and return it without the bits for limits (wire.pxi).
        # A line that is due may let out a group of any priority, so the result then has the highest one.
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
