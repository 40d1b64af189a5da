# Reads and checks the rows that claims return.


cdef list _json_list(object text, Py_ssize_t length, str what):
    try:
        found = _loads(text)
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
            row = _lease_row(_json_list(small, 9, "a claimed row"), event, published_at, lock_expiry)
        found.append(row)
    return found


cdef list _taken_lease(object text, object lock_expiry):
    # The same for a value of the view `taken`.
    *small, event, seconds, rest = _json_list(text, 12, "a claimed row")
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
    return _check_lease_row((<list>row)[:CLAIMED_FIELDS])


cdef int _check_lease_row(object row) except -1:
    if type(row) is not list or len(<list>row) != CLAIMED_FIELDS:
        raise MalformedReply("a claimed row is not what it should be")
    cdef list r = <list>row
    for i in (SEQ, ATTEMPTS, RANK):
        if type(r[i]) is not int or not -(1 << 63) <= r[i] < (1 << 63):
            raise MalformedReply("a claimed row has no number where one belongs")
    if r[ATTEMPTS] >= (1 << 31) or r[ATTEMPTS] < -(1 << 31):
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
    if r[TURN] is not None and not -(1 << 63) <= r[TURN] < (1 << 63):
        raise MalformedReply("a claimed row has an impossible turn")
    return 0
