# Decides which events go as bound parameters (sql/queue/large.sql), and lays out these parameters.

cdef enum:
    # The pairs of parameters in each statement.
    BOUND_PAIRS = 100
    # Below these sizes, the server needs longer for the parameters than it saves: the mean of the events, and their sum.
    MIN_BOUND_MEAN = 900
    MIN_BOUND_SUM = 1 << 15


cdef inline bint _is_worth_binding(Py_ssize_t size, Py_ssize_t count) noexcept:
    return size >= MIN_BOUND_SUM and size >= MIN_BOUND_MEAN * count


cdef list _in_statements(list values):
    # Return the parameters of each statement. Unused pairs are NULL.
    values += [None] * (-len(values) % (2 * BOUND_PAIRS))
    return [values[at:at + 2 * BOUND_PAIRS] for at in range(0, len(values), 2 * BOUND_PAIRS)]


cdef list _bound_messages(list calls):
    # Return the parameters of each publish_bound. The list is empty if these plain messages go as JSON.
    cdef Publish call
    cdef Py_ssize_t size = 0
    cdef list values = []
    for call in calls:
        size += PyBytes_GET_SIZE(call.data)
    if not _is_worth_binding(size, len(calls)):
        return []
    for call in calls:
        values += (call.group, call.text)
    return _in_statements(values) if all([_stays_text(value) for value in values]) else []


cdef list _take_large_events(list rows):
    # Replace rows with large events by rows without one. Return the pairs for each publish_bound_rows.
    cdef Py_ssize_t at, size = 0
    cdef list values = []
    for at in range(len(rows)):
        event = rows[at][PUBLISHED_EVENT]
        if type(event) is str and len(<str>event) >= MIN_BOUND_MEAN and _stays_text(event):
            values += (at, event)
            size += len(<str>event)
    if not _is_worth_binding(size, len(values) // 2):
        return []
    for pair in range(0, len(values), 2):
        at = values[pair]
        rows[at] = _with_field(rows[at], PUBLISHED_EVENT, None)
        values[pair] = _json((at, rows[at]))
    return _in_statements(values)


cdef list _with_field(object row, Py_ssize_t field, object value):
    # The request keeps its own row, because a hub may merge it again.
    cdef list changed = list(row)
    changed[field] = value
    return changed
