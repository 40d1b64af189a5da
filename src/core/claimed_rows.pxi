# Reads and checks the rows that claims return.


cdef list _json_list(object text, Py_ssize_t length, str what):
    try:
        found = load_reply(text)
    except (ValueError, TypeError) as error:
        raise MalformedReply(f"{what}: {error}") from None
    if type(found) is not list or len(<list>found) != length:
        raise MalformedReply(f"{what} is not what it should be")
    return found


cdef list _lease_row(list small, object event, object published_at, object lock_expiry):
    # `small` has the fragment small_fields, the priority and the turn.
    seq, group, rank, headers, key, attempts, expires, priority, turn = small
    return [seq, group, event, rank, headers, published_at, key, attempts, lock_expiry, priority, turn, expires]


cdef list _unpacked_leases(list rows, object lock_expiry):
    # Give the rows of claim_heads the form that those of all other claims have.
    cdef list found = []
    for row in rows:
        if type(row) is list and len(<list>row) == 3:
            small, event, published_at = <list>row
            row = _lease_row(_json_list(small, SMALL_FIELDS, "a claimed row"), event, published_at, lock_expiry)
        found.append(row)
    return found


cdef list _unpacked_runs(list rows, object lock_expiry):
    # Return a checked row for each message. A row of run_claim has a whole run, and one of run_read has one message.
    cdef list found = [], head
    for row in rows:
        if type(row) is not list or len(<list>row) != 4:
            _check_run_row(row)
            found.append(row)
            continue
        small, event, published_at, followers = <list>row
        head = _lease_row(_json_list(small, SMALL_FIELDS, "a claimed row"), event, published_at, lock_expiry)
        head.insert(DUE, 0)
        _check_run_row(head)
        found.append(head)
        if followers is not None:
            _add_followers(found, head, followers)
    return found


cdef int _add_followers(list rows, list head, object text) except -1:
    cdef list row, parts
    group, lock_expiry, priority, turn = head[GROUP_ID], head[LOCK_EXPIRY], head[PRIORITY], head[TURN]
    try:
        parts = (<str?>text).split(SEPARATOR)
        for fields, event in zip(_loads("[" + ",".join(parts[::2]) + "]"), parts[1::2], strict=True):
            seq, rank, headers, key, attempts, expires, seconds, rest = <list?>fields
            row = [seq, group, event, rank, headers, _exact_time(seconds, rest), key, attempts + 1, lock_expiry, priority, turn,
                   len(rows), expires]
            _check_run_row(row)
            rows.append(row)
    except (ValueError, TypeError) as error:
        raise MalformedReply(f"the followers of a run: {error}") from None
    return 0


cdef list _taken_lease(list fields, object lock_expiry):
    # The same for the fields of the view `taken`.
    *small, event, seconds, rest = fields
    return _lease_row(small, event, _exact_time(seconds, rest), lock_expiry)


cdef object _exact_time(object seconds, object rest):
    # See the fragment exact_time.
    if seconds is None:
        return None
    if type(seconds) is not int or type(rest) is not int:
        raise MalformedReply("a claimed row has no time where one belongs")
    return seconds + rest * 2.0**-62


cdef int _check_run_row(object row) except -1:
    # A lease row with the due time before its last field.
    if (type(row) is not list or len(<list>row) != CLAIMED_FIELDS + 1 or type(row[TURN]) is not int
            or type(row[DUE]) not in (int, float) or type(row[DUE + 1]) not in (int, float, type(None))):
        raise MalformedReply("a row of a run is not what it should be")
    return _check_lease_fields(row)


cdef int _check_lease_row(object row) except -1:
    if type(row) is not list or len(<list>row) != CLAIMED_FIELDS:
        raise MalformedReply("a claimed row is not what it should be")
    return _check_lease_fields(row)


cdef inline bint _fits(object number, long long highest) except -1:
    # True for an int from -1-highest to highest.
    cdef int overflow = 0
    if type(number) is not int:
        return False
    return -1 - highest <= PyLong_AsLongLongAndOverflow(number, &overflow) <= highest and not overflow


cdef int _check_lease_fields(list r) except -1:
    if not (_fits(r[SEQ], LLONG_MAX) and _fits(r[ATTEMPTS], LLONG_MAX) and _fits(r[RANK], LLONG_MAX)):
        raise MalformedReply("a claimed row has no number where one belongs")
    if not _fits(r[ATTEMPTS], 0x7FFFFFFF):
        raise MalformedReply("a claimed row has an impossible attempt count")
    if (type(r[GROUP_ID]) is not str or type(r[EVENT]) is not str or type(r[HEADERS]) not in (str, type(None))
            or type(r[KEY]) not in (str, type(None))):
        raise MalformedReply("a claimed row has no text where it belongs")
    if type(r[LOCK_EXPIRY]) not in (int, float) or type(r[PUBLISHED_AT]) not in (int, float, type(None)):
        raise MalformedReply("a claimed row has no time where one belongs")
    if type(r[MESSAGE_EXPIRY]) not in (int, float, type(None)):
        raise MalformedReply("a claimed row has no time where one belongs")
    if type(r[PRIORITY]) not in (int, type(None)) or type(r[TURN]) not in (int, type(None)):
        raise MalformedReply("a claimed row has no group")
    if r[PRIORITY] is not None and not 0 <= r[PRIORITY] < 1000:
        raise MalformedReply("a claimed row has an impossible priority")
    if r[TURN] is not None and not _fits(r[TURN], LLONG_MAX):
        raise MalformedReply("a claimed row has an impossible turn")
    return 0
