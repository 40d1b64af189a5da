# Writes Python values as JSON. rqfast.encoding.json_forms converts those that orjson does not know.

from enum import Enum

from cpython.dict cimport PyDict_Next
from cpython.object cimport PyObject_TypeCheck, PyTypeObject
from cpython.sequence cimport PySequence_Fast_GET_ITEM, PySequence_Fast_GET_SIZE
from libc.string cimport strstr

from rqfast.encoding.json_forms import field_with, form_of, is_kind, members_of, plain_names, plain_row, record
from rqfast.encoding.model_json import model_json
from rqfast.encoding.object_fields import UnreadableField
from rqfast.encoding.refusals import explain_refusal

# orjson writes the time 01:02:03.075 as "01:02:03.75000", rounds offsets, and refuses a time with a zone. It misses the
# fields of a dataclass that are not in `__dict__`, and the items that a subclass of dict or list keeps elsewhere.
cdef object _OWN_FORMS = orjson.OPT_PASSTHROUGH_DATETIME | orjson.OPT_PASSTHROUGH_DATACLASS | orjson.OPT_PASSTHROUGH_SUBCLASS

# The result of `form_of` for each class.
cdef dict _forms = {}

cdef enum:
    MAX_FORMS = 1024
    # This ends a circular reference. orjson allows only half as many levels.
    MAX_ENUM_DEPTH = 512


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
        return _dumps_or_explain(_without_enums(value, 0), _convert)
    except TypeError as error:
        if "64-bit" not in str(error) and "key must be str" not in str(error):
            raise
    try:
        return _dumps_or_explain(_adapted(value, 0), _convert_and_adapt)
    except ValueError as error:
        raise_interrupt(error)
        # Python limits the number of digits that it converts.
        raise TypeError(str(error)) from None


cdef inline bytes _dumps_or_explain(object value, object convert):
    try:
        return _dumps(value, convert, _OWN_FORMS)
    except TypeError as error:
        # orjson hides why the conversion failed, even if Ctrl-C or a signal handler has interrupted it.
        if error.__cause__ is not None:
            raise_interrupt(error.__cause__)
        if isinstance(error.__cause__, UnreadableField):
            raise error.__cause__ from error.__cause__.__cause__
        if isinstance(error.__cause__, Exception) and "not JSON serializable" in str(error):
            raise TypeError(str(error.__cause__)) from error.__cause__
        if error.__cause__ is not None and not isinstance(error.__cause__, Exception):
            raise error.__cause__ from None
        raise


def _json_form(value, /):
    cdef tuple form
    try:
        text = _iso_text(value)
        if text is not None:
            return text
        form = _form_of(type(value))
        fields = _simple_fields(value, form)
        return _without_enums(form[0](value) if fields is None else fields, 0)
    except Exception:
        # `raise_interrupt` needs the traceback. Python 3.11 attaches it only when an error is caught, and orjson drops it.
        raise


cdef object _Enum = Enum
# For each class of enums, whether it has the `value` of `Enum`, which only returns `_value_`.
cdef dict _has_plain_value = {}


cdef object _without_enums(object value, int depth):
    # Return the value, or a copy in which each enum is replaced by its value. Reading that can run Python code, and so perhaps
    # a signal handler. If it raises, orjson 3.13 crashes the process.
    cdef Py_ssize_t at = 0
    cdef PyObject* name
    cdef PyObject* item
    copy = value
    if depth > MAX_ENUM_DEPTH:
        raise TypeError("Recursion limit reached")
    if type(value) is dict:
        while PyDict_Next(value, &at, &name, &item):
            if not _is_scalar(item):
                key, old = <object>name, <object>item
                if (new := _without_enums(old, depth + 1)) is not old:
                    copy = (<dict>value).copy() if copy is value else copy
                    (<dict>copy)[key] = new
    elif type(value) is list or type(value) is tuple:
        while at < PySequence_Fast_GET_SIZE(value):
            if not _is_scalar(PySequence_Fast_GET_ITEM(value, at)):
                old = <object>PySequence_Fast_GET_ITEM(value, at)
                if (new := _without_enums(old, depth + 1)) is not old:
                    copy = list(value) if copy is value else copy
                    (<list>copy)[at] = new
            at += 1
    elif PyObject_TypeCheck(value, <PyTypeObject*>_Enum):
        return _without_enums(_value_of(value), depth + 1)
    return copy


cdef inline bint _is_scalar(PyObject* value) noexcept:
    cdef PyTypeObject* kind = value.ob_type
    if kind == <PyTypeObject*>str or kind == <PyTypeObject*>int or kind == <PyTypeObject*>float:
        return True
    return value == <PyObject*>None or value == <PyObject*>True or value == <PyObject*>False


cdef object _value_of(object member):
    # `value` is a property in Python, and several times as slow as `_value_`.
    kind = type(member)
    is_plain = _has_plain_value.get(kind)
    if is_plain is None:
        if len(_has_plain_value) >= MAX_FORMS:
            _has_plain_value.clear()
        is_plain = _has_plain_value[kind] = [base for base in kind.__mro__ if "value" in vars(base)] == [_Enum]
    return member._value_ if is_plain else member.value


cdef tuple _form_of(object kind):
    form = _forms.get(kind)
    if form is None:
        if len(_forms) >= MAX_FORMS:
            _forms.clear()
        form = _forms[kind] = form_of(kind)
    return form


cdef object _simple_fields(object value, tuple form):
    # Return the fields of an ordinary dataclass, or None if the value needs the general way.
    cdef tuple names = form[1]
    cdef Py_ssize_t position = 0, at = 0
    cdef PyObject* key
    if names is None:
        return None
    if not form[2]:
        own = value.__dict__
        if type(own) is not dict:
            return None
        if len(<dict>own) == len(names):
            while PyDict_Next(own, &position, &key, NULL) and key == <PyObject*>names[at]:
                at += 1
            if at == len(names):
                return own
        if not _follows(own, names):
            return None
    try:
        return {name: getattr(value, name) for name in names}
    except AttributeError:
        return None  # This is common, because a field with init=False may have no value.
    except Exception as error:
        raise_interrupt(error)
        return None


cdef bint _follows(dict own, tuple names) except -1:
    # Return whether all public keys are among the names, and in their order.
    cdef Py_ssize_t at = 0
    for name in own:
        if not (<str?>name).startswith("_"):
            while at < len(names) and names[at] != name:
                at += 1
            if at == len(names):
                return False
    return True


def _adapted_json_form(value, /):
    try:
        return _adapted(_json_form(value), 0)
    except Exception:
        raise  # See `_json_form`.


cdef object _adapted(object value, int depth):
    # Return a copy without what orjson refuses: integers beyond 64 bits, and keys of a subclass of str. The limit is that
    # of orjson, and ends a circular reference.
    if depth > 255:
        raise TypeError("the value is nested too deeply, or contains itself")
    if type(value) is int:
        return _Fragment(repr(value))
    if type(value) is dict:
        return record(plain_names(value), [_adapted(item, depth + 1) for item in (<dict>value).values()])
    if type(value) is list or type(value) is tuple:
        return [_adapted(item, depth + 1) for item in value]
    return _adapted(value.value, depth + 1) if isinstance(value, Enum) else value


cdef object _convert = _json_form
cdef object _convert_and_adapt = _adapted_json_form


cdef str _in_field(object value, object is_bad):
    path = field_with(value, is_bad)
    return f" in the field {path!r}" if path else ""


cdef bytes _event_json(object event):
    # Some dicts answer to each name of an attribute.
    if (type(event) is not dict and type(event) not in _PLAIN
            and hasattr(type(event) if isinstance(event, dict) else event, "model_dump_json")):
        return _encoded_by_user(model_json(event), False)
    try:
        return dump_json(event)
    except UnreadableField as error:
        raise TypeError(f"event cannot be stored as JSON: {error}") from error.__cause__
    except TypeError as error:
        raise_interrupt(error)
        raise TypeError(f"event cannot be stored as JSON: {explain_refusal(event, error, dump_json)}") from error


cdef tuple _PLAIN = (list, str, int, float, bool, type(None))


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
    fields = _simple_fields(value, _form_of(type(value)))
    if fields is not None:
        return _has_infinity(fields, depth)
    for _, item in members_of(value):
        if _has_infinity(item, depth + 1):
            return True
    return False
