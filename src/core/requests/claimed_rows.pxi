# Reads and checks the rows that claims return.

cdef enum:
    MAX_STORED_PRIORITY = 999


cdef list _json_list(object text, Py_ssize_t length, str what):
    try:
        found = load_reply(text)
    except (ValueError, TypeError) as error:
        raise MalformedReply(f"{what}: {error}") from None
    if type(found) is not list or len(<list>found) != length:
        raise MalformedReply(f"{what} is not what it should be")
    return found


cdef list _lease_row(list small, object event, object published_at, object lock_expiry):
    # Return a row in the order of wire.pxi. `small` has the values of the fragment head_json (sql/queue/claim.sql).
    seq, group, rank, headers, key, attempts, expires, priority, turn = small
    return [seq, group, event, rank, headers, published_at, key, attempts, lock_expiry, priority, turn, expires]


cdef Lease _read_lease(object small, object event, object published_at, double lock_expiry):
    # Return the lease of a row of claim_heads, without its token. `small` is the list of `_lease_row` as JSON.
    cdef Lease lease = _new_lease()
    cdef Cursor cursor
    _open_list(&cursor, small)
    lease.seq = _read_integer(&cursor, LLONG_MAX, False, c',')
    group = _read_value(&cursor)
    lease.rank = _read_integer(&cursor, LLONG_MAX, False, c',')
    headers = _read_value(&cursor)
    key = _read_value(&cursor)
    lease.attempts = <int>_read_integer(&cursor, INT_MAX, False, c',')
    expires = _read_value(&cursor)
    lease.priority = <int>_read_integer(&cursor, INT_MAX, True, c',')
    lease.fence = _read_integer(&cursor, LLONG_MAX, True, c']')
    _check_end(&cursor)
    if not (type(group) is str and _is_optional_text(headers) and _is_optional_text(key)):
        raise ValueError("the group, the headers and the key must be text")
    if not (_is_optional_number(published_at) and _is_optional_number(expires)):
        raise ValueError("each time must be a number")
    lease.group_id = group
    lease.key = key
    lease._headers = headers
    lease._raw = event
    lease.published_at = float(published_at) if type(published_at) is int else published_at
    lease._message_expiry = 0.0 if expires is None else <double>expires
    lease._expires_at = lock_expiry
    return lease


cdef list _unpacked_leases(list rows, double lock_expiry):
    # Turn the rows of claim_heads, which have three columns, into leases. Other statements return a column for each field.
    # Their rows stay as they are.
    cdef list found = []
    try:
        for row in rows:
            if type(row) is list and len(<list>row) == 3:
                small, event, published_at = <list>row
                row = _read_lease(small, event, published_at, lock_expiry)
            found.append(row)
    except (ValueError, TypeError) as error:
        raise MalformedReply(f"a claimed row: {error}") from None
    return found


cdef list _row_of(Lease lease):
    small = [lease.seq, lease.group_id, lease.rank, lease._headers, lease.key, lease.attempts, lease._message_expiry or None,
             lease.priority, lease.fence]
    return _lease_row(small, lease._raw, lease.published_at, lease._expires_at)


cdef list _unpacked_runs(list rows, object lock_expiry):
    # Return a checked row for each message. A row of run_claim has a whole run, and one of run_read has one message.
    cdef list found = [], head
    for row in rows:
        if type(row) is not list or len(<list>row) != 4:
            _check_run_row(row)
            found.append(row)
            continue
        small, event, published_at, rest = <list>row
        head = _lease_row(_json_list(small, SMALL_FIELDS, "a claimed row"), event, published_at, lock_expiry)
        head.append(0)
        _check_run_row(head)
        found.append(head)
        if rest is not None:
            _add_rest_of_run(found, head, rest)
    return found


cdef int _add_rest_of_run(list rows, list head, object text) except -1:
    cdef list row, parts
    group, lock_expiry, priority, turn = head[GROUP_ID], head[LOCK_EXPIRY], head[PRIORITY], head[TURN]
    try:
        parts = (<str?>text).split(SEPARATOR)
        for fields, event in zip(_loads("[" + ",".join(parts[::2]) + "]"), parts[1::2], strict=True):
            seq, rank, headers, key, attempts, expires, seconds, rest = <list?>fields
            row = [seq, group, event, rank, headers, _exact_time(seconds, rest), key, attempts + 1, lock_expiry, priority, turn,
                   expires, len(rows)]
            _check_run_row(row)
            rows.append(row)
    except (ValueError, TypeError) as error:
        raise MalformedReply(f"the rest of a run: {error}") from None
    return 0


cdef list _taken_lease(list fields, object lock_expiry):
    # Return a row like that of `_lease_row`, from the JSON list of the view stored_head or lone_head.
    *small, event, seconds, rest = fields
    return _lease_row(small, event, _exact_time(seconds, rest), lock_expiry)


cdef object _exact_time(object seconds, object rest):
    # Join the two integers that the fragment exact_time (sql/queue/stored.sql) makes of a time, because JSON would round it.
    if seconds is None:
        return None
    if type(seconds) is not int or type(rest) is not int:
        raise MalformedReply("a claimed row has no time where one belongs")
    return seconds + rest * 2.0**-62


cdef int _check_run_row(object row) except -1:
    if type(row) is not list or len(<list>row) != RUN_ORDER + 1 or type(row[TURN]) is not int or not _is_number(row[RUN_ORDER]):
        raise MalformedReply("a row of a run is not what it should be")
    return _check_lease_fields(row)


cdef int _check_lease_row(object row) except -1:
    if type(row) is Lease:
        # `_read_lease` has checked the other fields.
        if type((<Lease>row)._raw) is not str or not 0 <= (<Lease>row).priority <= MAX_STORED_PRIORITY:
            raise MalformedReply("a claimed row has no event, or an impossible priority")
        return 0
    if type(row) is not list or len(<list>row) != CLAIMED_FIELDS:
        raise MalformedReply("a claimed row is not what it should be")
    return _check_lease_fields(row)


cdef inline bint _fits(object number, long long highest) except -1:
    # True for an int from -1-highest to highest.
    cdef int overflow = 0
    if type(number) is not int:
        return False
    return -1 - highest <= PyLong_AsLongLongAndOverflow(number, &overflow) <= highest and not overflow


cdef inline bint _is_number(object value) noexcept:
    return type(value) is float or type(value) is int


cdef inline bint _is_optional_number(object value) noexcept:
    return value is None or _is_number(value)


cdef inline bint _is_optional_text(object value) noexcept:
    return value is None or type(value) is str


cdef int _check_lease_fields(list r) except -1:
    priority, turn = r[PRIORITY], r[TURN]
    if not (_fits(r[SEQ], LLONG_MAX) and _fits(r[RANK], LLONG_MAX)):
        raise MalformedReply("a claimed row has no number where one belongs")
    if not _fits(r[ATTEMPTS], INT_MAX):
        raise MalformedReply("a claimed row has an impossible attempt count")
    if not (type(r[GROUP_ID]) is str and type(r[EVENT]) is str and _is_optional_text(r[HEADERS]) and _is_optional_text(r[KEY])):
        raise MalformedReply("a claimed row has no text where it belongs")
    if not (_is_number(r[LOCK_EXPIRY]) and _is_optional_number(r[PUBLISHED_AT]) and _is_optional_number(r[MESSAGE_EXPIRY])):
        raise MalformedReply("a claimed row has no time where one belongs")
    if priority is not None and _small_int(priority, MAX_STORED_PRIORITY) < 0:
        raise MalformedReply("a claimed row has an impossible priority")
    if turn is not None and not _fits(turn, LLONG_MAX):
        raise MalformedReply("a claimed row has an impossible turn")
    return 0
