# Reads a short JSON list field by field. A call of orjson for each claimed row would cost more than the rest of its lease.

from cpython.unicode cimport PyUnicode_DecodeUTF8

# The unread part of a str. A NUL follows its end, and stops each loop.
cdef struct Cursor:
    const char* at
    const char* end


cdef inline int _open_list(Cursor* cursor, object text) except -1:
    cdef Py_ssize_t size
    cursor.at = PyUnicode_AsUTF8AndSize(text, &size)
    cursor.end = cursor.at + size
    return _skip(cursor, c'[')


cdef inline int _check_end(Cursor* cursor) except -1:
    _skip_spaces(cursor)
    if cursor.at != cursor.end:
        raise ValueError("expected the end of the text after a JSON list")
    return 0


cdef inline void _skip_spaces(Cursor* cursor) noexcept:
    while cursor.at[0] in b" \t\r\n":
        cursor.at += 1


cdef inline int _skip(Cursor* cursor, char sign) except -1:
    if cursor.at[0] != sign:
        _find_sign(cursor, sign)
    cursor.at += 1
    return 0


cdef int _find_sign(Cursor* cursor, char sign) except -1:
    _skip_spaces(cursor)
    if cursor.at[0] != sign:
        raise ValueError(f"expected {(&sign)[:1].decode()!r} in a JSON list")
    return 0


cdef inline long long _read_integer(Cursor* cursor, long long highest, bint is_optional, char follower) except? -1:
    # Return an integer from -1-highest to highest. If it `is_optional`, null counts as 0.
    cdef const char* start = cursor.at
    cdef const char* end = start
    cdef long long number = 0
    while _is_digit(end[0]) and end - start < LONG_DIGITS - 1:
        number = 10 * number + (end[0] - c'0')
        end += 1
    if end > start and end[0] == follower and number <= highest and (start[0] != c'0' or end - start == 1):
        cursor.at = end + 1
        return number
    return _read_other_integer(cursor, highest, is_optional, follower)


cdef long long _read_other_integer(Cursor* cursor, long long highest, bint is_optional, char follower) except? -1:
    value = _read_with_orjson(cursor)
    if not (_fits(value, highest) or (is_optional and value is None)):
        raise ValueError(f"expected an integer up to {highest}")
    _skip(cursor, follower)
    return value or 0


cdef inline object _read_value(Cursor* cursor):
    # A comma must follow it.
    if cursor.end - cursor.at >= 5 and memcmp(cursor.at, b"null,", 5) == 0:
        cursor.at += 5
        return None
    return _read_other_value(cursor)


cdef object _read_other_value(Cursor* cursor):
    value = _read_string(cursor) if cursor.at[0] == c'"' else _read_with_orjson(cursor)
    _skip(cursor, c',')
    return value


cdef object _read_string(Cursor* cursor):
    cdef const char* start = cursor.at + 1
    cdef const char* end = _next_special(start, cursor.end)
    if end[0] != c'"':
        return _read_with_orjson(cursor)
    cursor.at = end + 1
    return PyUnicode_DecodeUTF8(start, end - start, NULL)


cdef object _read_with_orjson(Cursor* cursor):
    # Signs, fractions, long numbers and escapes get here, and so does all that is invalid.
    _skip_spaces(cursor)
    cdef const char* start = cursor.at
    cdef Py_ssize_t size = _value_end(start, cursor.end - start, 0)
    if size < 0:
        raise ValueError("the text ends inside a JSON list")
    cursor.at += size
    return load_reply(start[:size])
