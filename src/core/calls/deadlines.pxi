# The times of an operation. Only this file sets them. `dispatch/deadlines.py` and `Outgoing` fail the calls that are late.
#
# All are on the monotonic clock. -inf means "not started", and inf means "no limit".
#
# time           of                       starts                              when it has passed
# -------------  -----------------------  ----------------------------------  ------------------------------------------
# deadline       a call                   when the call is made               `Unavailable` if nothing can be applied,
#                                                                             else `OutcomeUnknown`
#                a call that the core     at the next check for late calls    the same
#                submits itself
#                an admin operation       again with each step                the same
#                a claim                  again with each request             the same, but no message instead of
#                                                                             `Unavailable` if its `ack=` was applied
#                an unclaim               on closing, or if a file is locked  no error, and the lease expires
#                a call of a stream       never                               `Outgoing` gives it up after an outage
# wait_until     a claim                  when the call is made               the next empty poll returns no message
# call_deadline  a claim on an event      at the end of its wait              it is the `deadline` of a request after a
#                loop                                                         poll, and of extending or returning leases
#
# Messages, and calls with `has_grace`, outlast their deadline while requests make progress. See `Operation._is_late`.


cdef inline void _init_deadline(Operation call) noexcept:
    call.deadline = -INFINITY


cdef inline void _init_claim_times(Claim claim) noexcept:
    claim.wait_until = claim.call_deadline = -INFINITY


cdef inline void _remove_deadline(Operation call) noexcept:
    call.deadline = INFINITY


cdef int _set_deadline(Operation call, double deadline) except -1:
    cdef Operation part
    call.deadline = deadline
    if call.kind == IS_TRANSACTION:
        for part in (<Transaction>call).settlements + (<Transaction>call).publishes:
            part.deadline = deadline
    return 0


cdef void _set_deadline_unless_started(Operation call, double deadline) noexcept:
    if call.deadline == -INFINITY:
        call.deadline = deadline
    if call.kind == IS_SETTLE and (<Settlement>call).next_claim is not None:
        # The claim that carries this ack is in no queue itself, so it would get no deadline otherwise.
        _set_deadline_unless_started((<Settlement>call).next_claim, deadline)


cdef void _set_deadline_unless_limited(Operation call, double deadline) noexcept:
    # An unclaim has no time limit, and gets one here too. Otherwise it would delay `close` for as long as the database is away.
    if call.stream is None and not -INFINITY < call.deadline < INFINITY:
        call.deadline = deadline


def start_timeout(Operation call not None, double now, double timeout):
    """Start the timeout of a call, or of its next step. The parts of a transaction share it."""
    _set_deadline(call, now + timeout)


def share_deadline(Operation call not None, double deadline):
    """Give an operation the deadline of the call that it is a part of."""
    _set_deadline(call, deadline)


def start_wait(Claim claim not None, double now, double seconds):
    """Let a new claim wait this long for a message. It has no `deadline` until it is sent."""
    claim.wait_until = now + seconds if seconds else -INFINITY
    _remove_deadline(claim)


def stop_wait(Claim claim not None):
    """Let a claim end as soon as it finds no message."""
    claim.wait_until = -INFINITY


def start_call_timeout(Claim claim not None, double now, double timeout):
    """Start the timeout of a whole claim unless it has started, and return its `call_deadline`."""
    if claim.call_deadline == -INFINITY:
        # A claim from the fast path of `Submitter` gets here only after its first request. Keep the deadline of that request,
        # or the caller would wait for a second timeout.
        is_timed = -INFINITY < claim.deadline < INFINITY
        claim.call_deadline = claim.deadline if is_timed else max(now, claim.wait_until) + timeout
    return claim.call_deadline


def suspend_timeout(Claim claim not None, double now, double timeout):
    """End the timeout of a claim's request, which has found no message. That of the whole claim runs on."""
    _remove_deadline(claim)
    start_call_timeout(claim, now, timeout)


def resume_timeout(Claim claim not None, double now, double timeout):
    """Start the timeout of the request that follows a poll. It ends with the whole claim at the latest."""
    claim.deadline = min(now + timeout, claim.call_deadline)
