# Writes Python values as JSON. rqfast.json_forms converts those that orjson does not know.

from libc.string cimport strstr

from rqfast.json_forms import field_with, is_kind, json_form, members_of, plain_row
from rqfast.model_json import model_json

# orjson writes the time 01:02:03.075 as "01:02:03.75000", rounds offsets, and refuses a time with a zone.
cdef object _OWN_TIMES = orjson.OPT_PASSTHROUGH_DATETIME
cdef object _OWN_TIMES_AND_DATACLASSES = orjson.OPT_PASSTHROUGH_DATETIME | orjson.OPT_PASSTHROUGH_DATACLASS
cdef dict _modules = sys.modules


@cython.final
@cython.no_gc
cdef class JsonText:
    """An event that is known to be valid JSON text."""

    cdef readonly bytes data

    def __cinit__(self, bytes data not None):
        self.data = data


cpdef bytes dump_json(object value):
    """Return a value as JSON text. Integers keep their digits, also beyond 64 bits. A Decimal becomes text."""
    try:
        # orjson is faster with dataclasses, but takes those of pydantic for plain ones.
        return _dumps_or_explain(
            value, _convert, _OWN_TIMES_AND_DATACLASSES if "pydantic.dataclasses" in _modules else _OWN_TIMES)
    except TypeError as error:
        if "64-bit" not in str(error):
            raise
    try:
        return _dumps_or_explain(_with_integers_as_text(value, 0), _convert_with_integers, _OWN_TIMES_AND_DATACLASSES)
    except ValueError as error:
        # Python limits the number of digits that it converts.
        raise TypeError(str(error)) from None


cdef inline bytes _dumps_or_explain(object value, object convert, object options):
    try:
        return _dumps(value, convert, options)
    except TypeError as error:
        # orjson hides why the conversion failed, even if Ctrl-C has interrupted it.
        if isinstance(error.__cause__, Exception) and "not JSON serializable" in str(error):
            raise TypeError(str(error.__cause__)) from error.__cause__
        if error.__cause__ is not None and not isinstance(error.__cause__, Exception):
            raise error.__cause__ from None
        raise


def _json_form(value, /):
    return _iso_text(value) or json_form(value)


def _json_form_with_integers(value, /):
    return _with_integers_as_text(_json_form(value), 0)


cdef object _convert = _json_form
cdef object _convert_with_integers = _json_form_with_integers


def _has_no_form(value):
    try:
        dump_json(value)
    except TypeError:
        return True
    return False


cdef str _in_field(object value, object is_bad):
    path = field_with(value, is_bad)
    return f" in the field {path!r}" if path else ""


cdef bytes _event_json(object event):
    if type(event) not in _PLAIN and hasattr(event, "model_dump_json"):
        return _encoded_by_user(model_json(event), False)
    try:
        return dump_json(event)
    except TypeError as error:
        raise TypeError(
            f"event cannot be stored as JSON: {error}{_in_field(event, _has_no_form)}; convert it to text or a number, or "
            "pass the option encode=") from error


cdef tuple _PLAIN = (dict, list, str, int, float, bool, type(None))


def row_json(row, /):
    """Return a row or a column of a table as `JsonText`. It refuses infinity, which would look like a missing value."""
    cdef bytes data = _event_json(row)
    if strstr(data, b"NaN") != NULL:  # The NaN of a Decimal is a missing value too.
        data = _event_json(plain_row(row))
    if strstr(data, b"null") != NULL and _has_infinity(row, 0):
        raise TypeError(
            f"event cannot be stored as JSON: there is an infinite number{_in_field(row, _contains_infinity)}; replace "
            "it with a missing value or with text")
    return JsonText.__new__(JsonText, data)


def _contains_infinity(value):
    return _has_infinity(value, 0)


cdef bint _has_infinity(object value, int depth) except -1:
    if type(value) is str or type(value) is int or value is None or type(value) is bool or type(value) is datetime:
        return False
    if depth > 255:
        raise TypeError("the value is nested too deeply, or contains itself")
    if type(value) is list or type(value) is dict:
        for item in (<dict>value).values() if type(value) is dict else value:
            if _has_infinity(item, depth + 1):
                return True
        return False
    if isinstance(value, float) or is_kind(type(value), "numpy", "floating"):
        return abs(<double>value) == INFINITY
    for _, item in members_of(value):
        if _has_infinity(item, depth + 1):
            return True
    return False
