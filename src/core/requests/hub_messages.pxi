# Requests and replies as JSON, for the connection between a client and its hub, and which requests a hub may merge.

cdef enum:
    # More requests in one transaction make its claims slow.
    MOST_MERGED = 256
    # Clients send larger claims to the database themselves.
    MOST_CLAIMED = 256


cdef object _raw(object text):
    return None if text is None else _Fragment(text)


cdef str _text(object rows):
    return None if rows is None else _json(rows)


cdef tuple _claim_fields(ClaimSet one):
    options = one.options
    return one.visibility, options.min_priority, one.limit, options.run, options.groups, one.token, options.is_ahead


def hub_takes_claims(Batch batch not None):
    """Return whether a hub's rows can express the claims of a batch. They have no room for `runs`, or for other options."""
    cdef ClaimSet one
    for one in batch.claim_sets:
        in_row = ClaimOptions(one.options.min_priority, one.options.groups, one.options.run, one.options.is_ahead)
        if one.runs or one.options != in_row:
            return False
    return True


cdef bint _is_list_of_names(object names) except -1:
    return type(names) is list and {type(name) for name in names} == {str}


cdef Publish _plain_publish(group, event):
    cdef Publish call = Publish.__new__(Publish)
    if type(group) is not str or type(event) is not str:
        raise ValueError("the rows of the messages are not what they should be")
    call.group, call.data = group, event.encode()
    return call


cdef Lease _acked_lease(row):
    cdef Lease lease = _new_lease()
    seq, token, group = row
    if not (_fits(seq, LLONG_MAX) and type(token) is str and type(group) is str):
        raise ValueError("the rows of the acks are not what they should be")
    lease.seq, lease.token, lease.group_id = seq, token, group
    return lease


def encode_request(Request request not None):
    """Return a request as JSON, for a hub. Its texts must be plain, not those for HTTP.

    Raises:
        TypeError: a user's statement has bytes as a parameter.
    """
    cdef ClaimSet one
    cdef Publish call
    groups = list(request.priorities.items()) if request.priorities else None
    publishes = request.publishes
    if request.plain_publishes:
        publishes = [(call.group, call.text) for call in request.plain_publishes]
    return _dumps([
        request.lane, request.number,
        request.acked and _ack_rows(request.acked), _raw(request.others),
        publishes, groups, request.has_options, request.has_dependents,
        _raw(request.dedup_ids), request.window,
        [_claim_fields(one) for one in request.claims],
        request.cleanup_priority, request.after_claims, request.needed_acks, request.needed_others, request.new_ids])


def decode_request(list fields not None):
    """Return a client's request.

    The rows are counted here, so a client cannot add rows in the name of another one. Whatever `RequestGroup` and `merge`
    use is checked here, so that a bad request fails alone.

    Raises:
        ValueError, TypeError, LookupError: this is not a request.
    """
    cdef Request request
    cdef list acks, others, publishes, groups, ids, claims
    cdef ClaimSet one
    (lane, number, acks, others, publishes, groups, has_options, has_dependents, ids, window,
     claims, tidy, after_claims, needed_acks, needed_others, new_ids) = fields
    request = Request(lane, number)
    if "\0" in request.lane:
        # SQLite would end the name there, and it could be the lane of another client.
        raise ValueError("the name of the lane has a NUL character")
    settled = (acks or []) + (others or [])
    request.settled_seqs = {row[LEASE_SEQ] for row in settled}
    request.settled_groups = list({row[LEASE_GROUP]: 0 for row in settled})
    request.acked, request.ack_count = acks and [_acked_lease(row) for row in acks], len(acks or ())
    request.acks_runs = any([_run_id_of(row[LEASE_TOKEN]) for row in acks or ()])
    if others:
        request._set_others(others)
    request.publish_count = len(publishes or ())
    request.priorities = dict(groups or ())
    if any([type(group) is not str for group in (*request.priorities, *request.settled_groups)]):
        raise ValueError("the groups are not what they should be")
    request.has_options, request.has_dependents = has_options, has_dependents
    request.dedup_ids, request.window = _text(ids), window
    for row in publishes or ():
        is_long = request.has_options and len(row) == LONG_ROW
        if (not is_long and len(row) != (FULL_ROW if request.has_options else PLAIN_ROW)
                or row[PUBLISHED_GROUP] not in request.priorities
                or (request.has_options and row[TIED_ACK] is not None and not 0 <= row[TIED_ACK] < request.ack_count)):
            raise ValueError("the rows of the messages are not what they should be")
        if is_long:
            request.if_waiting = max(request.if_waiting, row[IF_WAITING])
            request.expires = request.expires or row[EXPIRES] is not None
    if request.has_options:
        request.publishes = publishes
    else:
        request.plain_publishes = [_plain_publish(group, event) for group, event in publishes or ()]
    if ids is not None and len(ids) != request.publish_count:
        raise ValueError("the dedup ids are not what they should be")
    for visibility, min_priority, limit, run, only, token, is_ahead in claims:
        one = ClaimSet.__new__(ClaimSet)
        one.options = ClaimOptions(min_priority, None if only is None else tuple(only), run, is_ahead is True)
        one.visibility, one.limit, one.token, one.claims = visibility, limit, token, []
        if (f":{request.lane}.{request.number}." not in one.token or not 0 <= one.options.min_priority <= HIGHEST_PRIORITY
                or (is_ahead and (run or not one.options.is_ahead))
                or not 0 < one.limit <= MOST_CLAIMED or (only is not None and len(only) != 2)):
            raise ValueError("a claim is not what it should be")
        if only is not None and not _is_list_of_names(_loads(one._chosen())):
            raise ValueError("the groups of a claim are not what they should be")
        hash(one._key())
        request.claims.append(one)
    request.cleanup_priority = None if tidy is None else int(tidy)
    request.after_claims = [(str(name), [str(text), *parameters]) for name, (text, *parameters) in after_claims]
    request.needed_acks, request.needed_others = [int(place) for place in needed_acks], [int(place) for place in needed_others]
    request.new_ids = list(new_ids)
    return request


def encode_reply(str lane not None, long long number, Reply reply, bint in_doubt=False):
    """Return the reply to a request as JSON. None tells the client to ask the database.

    Args:
        in_doubt: a request without a reply may still be applied.
    """
    if reply is None:
        return _dumps([lane, number, None] if in_doubt else [lane, number])
    return _dumps([lane, number, reply.base, reply.time, reply.hint, list(reply.lost_acks), list(reply.lost_others),
                   list(reply.known_seqs.items()), reply.claimed])


def decode_reply_of_hub(list fields not None):
    """Return the reply that `encode_reply` encoded, after lane and number."""
    cdef Reply reply = Reply.__new__(Reply)
    reply.base, reply.time, reply.hint, lost_acks, lost_others, known, reply.found = fields
    reply.lost_acks, reply.lost_others, reply.known_seqs = set(lost_acks), set(lost_others), dict(known)
    return reply


@cython.final
cdef class RequestGroup:
    """Requests of several lanes that can share a transaction."""

    cdef readonly list requests
    cdef set lanes
    cdef set settled_seqs
    cdef dict priorities
    cdef set claim_keys
    cdef bint publishes
    cdef bint has_options
    # None until a request has dedup ids.
    cdef object window

    def __cinit__(self):
        self.requests = []
        self.lanes = set()
        self.settled_seqs = set()
        self.priorities = {}
        self.claim_keys = set()

    def add(self, Request request not None):
        """Add a request, or return False if it needs a transaction of its own or a later one."""
        cdef ClaimSet one
        if len(self.requests) >= MOST_MERGED or request.lane in self.lanes:
            return False
        # Each lease is settled once. Two outcomes for one lease would both succeed.
        if not self.settled_seqs.isdisjoint(request.settled_seqs):
            return False
        if request.publish_count and self.publishes and request.has_options != self.has_options:
            return False
        if request.dedup_ids is not None and self.window not in (None, request.window):
            return False
        for group, priority in request.priorities.items():
            # A message that is not stored must not set the priority for another one.
            if self.priorities.get(group, priority) != priority:
                return False
        keys = self.claim_keys.union([one._key() for one in request.claims])
        if len(keys) > MAX_CLAIM_SETS + MAX_RUNS and self.requests:
            return False
        self.requests.append(request)
        self.lanes.add(request.lane)
        self.settled_seqs.update(request.settled_seqs)
        self.priorities.update(request.priorities)
        self.claim_keys = keys
        if request.publish_count:
            self.publishes = True
            self.has_options = request.has_options
        if request.dedup_ids is not None:
            self.window = request.window
        return True
