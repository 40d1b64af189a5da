# Which calls are plain enough for a short form: a `SingleProgram` in a file, or a `StoredProgram` on rqlite.
#
# Both forms have only publishes without options, or one ack and one claim set with plain options. Neither has statements
# of the user, admin operations or the lines of limits. A file decides from the batch, which saves making a request.
#
# On rqlite, a `LoneProgram` goes first where there is one. It also covers an extension, and like a `SingleProgram` a nack.


def shortest_program(StatementTexts texts not None, Request request not None, double now):
    """Return the program that costs rqlite least for this request. `now` is an estimate of the queue's time."""
    cdef StoredProgram program
    cdef LoneProgram lone
    claimed_token = texts.state.take_claimed_token(now)
    if _is_plain_request(request) and request.publish_count and not (request.ack_count or request.other_count or request.claims):
        program = _stored_program(texts, request)
        program._publish_plain(request, now)
        return program
    # A client that only publishes leaves out the statement `outcome`, and gets no hints. This client does more, and its claims
    # may be waiting for a hint. So its next publish must ask for one.
    texts.state.outcomes_to_skip = 0
    if _is_one_ack_or_claim(request, texts.state):
        lone = _lone_ack_or_claim(texts, request, claimed_token)
        return lone if lone is not None and texts.state.tries_lone() else _stored_ack_or_claim(texts, request)
    lone = _lone_nack_or_extend(texts, request) if _is_one_other_settlement(request) else None
    return lone if lone is not None and texts.state.tries_lone() else merge(texts, [request])


cdef StoredProgram _stored_ack_or_claim(StatementTexts texts, Request request):
    cdef StoredProgram program = _stored_program(texts, request)
    program._ack_and_claim(request)
    return program


cdef LoneProgram _lone_ack_or_claim(StatementTexts texts, Request request, object claimed_token):
    cdef ClaimSet claim
    cdef list ack = list(_lease_fields(request.acked[0])) if request.ack_count else []
    if not request.claims:
        has_hint = ack[LEASE_TOKEN] == claimed_token
        return _lone_program(texts, request, LONE_ACK, ack, texts.state.hint_after_ack) if has_hint else None
    claim = request.claims[0]
    if claim.options.groups is not None:
        return None
    return _lone_program(texts, request, LONE_ACK_CLAIM if ack else LONE_CLAIM, ack + [claim.token, claim.visibility], None)


cdef LoneProgram _lone_nack_or_extend(StatementTexts texts, Request request):
    seq, token, group, op, seconds = _loads(request.others)[0]
    # The argument is a list instead of seconds if the nack has an error text, or does not count the attempt. lone_nack can
    # store neither.
    if op not in (NACK, PARK, EXTEND) or type(seconds) is list or not (_stays_text(token) and _stays_text(group)):
        return None
    if op == NACK:
        return _lone_program(texts, request, LONE_NACK, [seq, token, group, None], 0)
    return _lone_program(texts, request, LONE_NACK if op == PARK else LONE_EXTEND, [seq, token, group, seconds], None)


cdef StoredProgram _stored_program(StatementTexts texts, Request request):
    cdef StoredProgram program = StoredProgram.__new__(StoredProgram)
    program._start(texts, [request])
    return program


cdef bint _is_plain_request(Request request) except -1:
    return not (
        request.has_options or request.after_claims or request.needed_acks or request.needed_others
        or request.outcome is not None or request.cleanup_priority is not None)


cdef bint _is_one_other_settlement(Request request) except -1:
    return request.other_count == 1 and _is_plain_request(request) and not (
        request.ack_count or request.publish_count or request.claims or request.settles_runs)


cdef bint _is_one_ack_or_claim(Request request, ClientState state) except -1:
    if not _is_plain_request(request) or request.other_count or request.publish_count:
        return False
    if request.ack_count > 1 or request.acks_runs:
        return False
    if request.ack_count:
        _, token, group = _lease_fields(request.acked[0])
        if not (_stays_text(token) and _stays_text(group)):
            return False
    if not request.claims:
        return request.ack_count == 1
    return _is_one_plain_claim_set(request.claims, state) and (<ClaimSet>request.claims[0]).limit == 1


cdef bint _is_one_plain_claim_set(list sets, ClientState state) except -1:
    return len(sets) == 1 and (<ClaimSet>sets[0]).options.is_plain and not state.serves_lines()
