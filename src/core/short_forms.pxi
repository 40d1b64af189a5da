# Which calls are plain enough for a short form: a `SingleProgram` in a file, or a `StoredProgram` on rqlite.
#
# Both forms have only publishes without options, or one ack and one claim set. Neither has runs, a min_priority, statements
# of the user, admin operations or the lines of limits. A file decides from the batch, which saves making a request.


def shortest_program(StatementTexts texts not None, Request request not None, double now):
    """Return the program that costs rqlite least for this request. `now` is an estimate of the queue's time."""
    cdef StoredProgram program
    cdef bint is_plain = not (
        request.other_count or request.has_options or request.after_claims or request.needed_acks
        or request.outcome is not None or request.cleanup_priority is not None)
    if is_plain and request.publish_count and not (request.ack_count or request.claims):
        program = _stored_program(texts, request)
        program._publish_plain(request, now)
        return program
    # This client does more than publish, so its claims may wait for the next hint.
    texts.state.outcomes_to_skip = 0
    if is_plain and _is_one_ack_or_claim(request, texts.state):
        program = _stored_program(texts, request)
        program._ack_and_claim(request)
        return program
    return merge(texts, [request])


cdef StoredProgram _stored_program(StatementTexts texts, Request request):
    cdef StoredProgram program = StoredProgram.__new__(StoredProgram)
    program._start(texts, [request])
    return program


cdef bint _is_one_ack_or_claim(Request request, ClientState state) except -1:
    if request.publish_count or request.ack_count > 1 or request.acks_runs:
        return False
    if request.ack_count:
        _, token, group = request.ack_rows[0]
        if not (_stays_text(token) and _stays_text(group)):
            return False
    if not request.claims:
        return request.ack_count == 1
    return _is_one_plain_claim_set(request.claims, state) and (<ClaimSet>request.claims[0]).limit == 1


cdef bint _is_one_plain_claim_set(list sets, ClientState state) except -1:
    cdef ClaimSet first = sets[0]
    return len(sets) == 1 and not (first.run or first.min_priority or state.serves_lines())
