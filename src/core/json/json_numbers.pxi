# JSON whose numbers keep their digits.
#
# orjson reads an integer beyond 64 bits as a float, and refuses to write one. Only values with such an integer take
# the slower ways in this file.

import json
import sys

from cpython.unicode cimport PyUnicode_AsUTF8AndSize
from libc.string cimport memcmp

cdef enum:
    # Each integer with fewer digits fits in 64 bits.
    LONG_DIGITS = 19


def load_json(text, /):
    """Return the value of JSON text (str or bytes). Integers arrive exactly, also beyond 64 bits."""
    cdef Py_ssize_t size = 0
    cdef const char* data = NULL
    if type(text) is str:
        data = PyUnicode_AsUTF8AndSize(text, &size)
    elif type(text) is bytes:
        data, size = <bytes>text, len(<bytes>text)
    elif type(text) is int or type(text) is float:
        # In a column of a type such as JSON, SQLite has already parsed a text that is only a number.
        return text
    if not _may_have_big_integer(data, size):
        return _loads(text)
    # orjson still decides what is valid, because `json` also accepts NaN and half of a surrogate pair. It gets the
    # integers in a length that a float can hold.
    _loads(re.sub(rb"(?<![\d.eE+])(\d{20})\d{280,}(?![\d.eE])", rb"\1", data[:size]))
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("the JSON text is nested too deeply") from None


def json_value_end(bytes text not None, Py_ssize_t start):
    """Return where the JSON value at `start` ends, or -1 if the text ends first. The value is not validated."""
    return _value_end(text, len(text), start)


cdef Py_ssize_t _value_end(const char* data, Py_ssize_t size, Py_ssize_t start) noexcept:
    cdef Py_ssize_t at = start, depth = 0
    while 0 <= at < size:
        if data[at] == c'"':
            at += 1
            while at < size and data[at] not in b'"\n':
                at += 2 if data[at] == c'\\' else 1
            # A string cannot contain a line end, so the parser will refuse that value.
            if at < size and (depth == 0 or data[at] == c'\n'):
                return at + 1
        elif data[at] in b"[{":
            depth += 1
        elif depth == 0:
            if at > start and data[at] in b",]} \t\r\n":
                return at
        elif data[at] in b"]}":
            depth -= 1
            if depth == 0:
                return at + 1
        at += 1
    return -1


def json_numbers(bytes text not None):
    """Return the numbers of valid JSON text as they are written, each followed by a space (bytes)."""
    cdef const char* data = text
    cdef Py_ssize_t size = len(text), at = 0, used = 0
    cdef bytearray buffer = bytearray(size + 1)
    cdef char* found = buffer
    while at < size:
        if data[at] == c'"':
            at += 1
            while at < size and data[at] != c'"':
                at += 2 if data[at] == c'\\' else 1
        elif data[at] in b"-0123456789":
            while at < size and data[at] in b"+-.0123456789eE":
                found[used] = data[at]
                used += 1
                at += 1
            found[used] = c' '
            used += 1
        at += 1
    return found[:used]


cdef inline bint _is_digit(char byte) noexcept:
    return c'0' <= byte <= c'9'


cdef bint _may_have_big_integer(const char* data, Py_ssize_t size) noexcept:
    # A long integer cannot hide between two probes, so most bytes are never read. Digits inside a string can look like
    # one, which costs only time.
    cdef Py_ssize_t start, end = LONG_DIGITS - 1
    while end < size:
        if _is_digit(data[end]):
            start = end
            while start > 0 and _is_digit(data[start - 1]):
                start -= 1
            while end < size and _is_digit(data[end]):
                end += 1
            if end - start >= LONG_DIGITS and (end == size or data[end] in b",]} \t\r\n"):
                if _exceeds_64_bits(data + start, end - start, start > 0 and data[start - 1] == c'-'):
                    return True
        end += LONG_DIGITS
    return False


cdef bint _exceeds_64_bits(const char* digits, Py_ssize_t count, bint is_negative) noexcept:
    if is_negative:
        return count > 19 or (count == 19 and memcmp(digits, b"9223372036854775808", 19) > 0)
    return count > 20 or (count == 20 and memcmp(digits, b"18446744073709551615", 20) > 0)
