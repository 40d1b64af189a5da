# Writes the columns of a table as one JSON object for each row. rqfast.tables gets the columns from the libraries.

cdef struct ColumnText:
    const char* name
    Py_ssize_t name_size
    const char* data
    Py_ssize_t size
    # Where the value of the current row begins and ends.
    Py_ssize_t start
    Py_ssize_t end


def join_columns(list names not None, list columns not None, Py_ssize_t count):
    """Return `count` rows as `JsonText`. Each name is a JSON string, and each column is a JSON array without spaces."""
    cdef Py_ssize_t width = len(columns), at
    if not 0 < width == len(names) or not all([type(text) is bytes for text in names + columns]):
        raise ValueError("each column needs a name and values, as bytes")
    cdef ColumnText* texts = <ColumnText*>PyMem_Malloc(width * sizeof(ColumnText))
    if texts == NULL:
        raise MemoryError()
    try:
        for at in range(width):
            texts[at] = ColumnText(
                PyBytes_AS_STRING(names[at]), len(names[at]), PyBytes_AS_STRING(columns[at]), len(columns[at]), 0, 0)
        rows = [_next_row(texts, width) for at in range(count)]
        for at in range(width):
            if count and texts[at].end != texts[at].size - 1:
                raise ValueError("a column has too many values")
        return rows
    finally:
        PyMem_Free(texts)


cdef JsonText _next_row(ColumnText* texts, Py_ssize_t width):
    cdef Py_ssize_t size = 1, at
    cdef ColumnText* text
    for at in range(width):
        text = &texts[at]
        text.start = text.end + 1
        text.end = _value_end(text.data, text.size, text.start)
        if not 0 <= text.end < text.size or text.data[text.end] not in b",]":
            raise ValueError("a column has too few values")
        size += text.name_size + text.end - text.start + 2
    cdef JsonText row = JsonText.__new__(JsonText, PyBytes_FromStringAndSize(NULL, size))
    cdef char* out = PyBytes_AS_STRING(row.data)
    for at in range(width):
        text = &texts[at]
        out[0] = c',' if at else c'{'
        memcpy(out + 1, text.name, text.name_size)
        out += text.name_size + 1
        out[0] = c':'
        memcpy(out + 1, text.data + text.start, text.end - text.start)
        out += text.end - text.start + 1
    out[0] = c'}'
    return row


def min_json_size(list values not None):
    """Return a lower bound for the JSON of these values. It stops counting soon after the size of a message."""
    return _add_size(values, 0, 0) - 2


cdef Py_ssize_t _add_size(object value, Py_ssize_t size, int depth) except -1:
    # Each value has at least a digit and a comma.
    size += 2
    if isinstance(value, (str, bytes)):
        return size + len(value)
    if value is None or type(value) is int or type(value) is float or depth > 255:
        return size
    if isinstance(value, dict):
        items = [*value, *value.values()]
    elif isinstance(value, (list, tuple)):
        items = value
    elif type(value) is not bool and type(value).__name__ == "ndarray" and is_kind(type(value), "numpy", "ndarray"):
        if value.dtype.kind not in "OUT":
            return size + 2 * value.size
        items = value.flat
    else:
        return size
    for item in items:
        size = _add_size(item, size, depth + 1)
        if size > 2 * MAX_EVENT:
            break
    return size
