# Writes Python values as JSON. rqfast.encoding.json_forms converts those that orjson does not know.

from enum import Enum

from cpython.dict cimport PyDict_Next
from cpython.object cimport PyObject_TypeCheck, PyTypeObject
from cpython.sequence cimport PySequence_Fast_GET_ITEM, PySequence_Fast_GET_SIZE
from libc.string cimport strcmp, strstr

from rqfast.encoding.json_forms import form_of, is_kind, json_form, plain_names, plain_row, record
from rqfast.encoding.model_checks import check_constants, check_kept, may_shrink, plain_values
from rqfast.encoding.model_json import model_json
from rqfast.encoding.object_fields import UnreadableField
from rqfast.encoding.refusals import TooLarge, WouldChange, explain_refusal, explain_size, not_finite

# orjson writes the time 01:02:03.075 as "01:02:03.75000", rounds offsets, and refuses a time with a zone. It misses the
# fields of a dataclass that are not in `__dict__`, and the items that a subclass of dict or list keeps elsewhere.
cdef object _OWN_FORMS = orjson.OPT_PASSTHROUGH_DATETIME | orjson.OPT_PASSTHROUGH_DATACLASS | orjson.OPT_PASSTHROUGH_SUBCLASS

# The result of `form_of` for each class.
cdef dict _forms = {}

cdef enum:
    MAX_FORMS = 1024
    # This ends a circular reference. orjson allows only half as many levels.
    MAX_ENUM_DEPTH = 512
    # An event just over the limit is still written, so that its error has the exact size.
    SIZE_MARGIN = 4096


@cython.final
@cython.no_gc
cdef class JsonText:
    """An event that is known to be valid JSON text."""

    cdef readonly bytes data

    def __cinit__(self, bytes data not None):
        self.data = data


cpdef bytes dump_json(object value):
    """Return a value as JSON text. Integers keep their digits, also beyond 64 bits. A Decimal becomes text.

    It has no limit, and writes NaN as null. So it is not for the values that users store.
    """
    return _write_json(value, ANY_VALUE)


cdef bytes _write_json(object value, Rules rules):
    cdef JsonWriter writer = _json_writer(rules)
    try:
        return _dumps_or_explain(writer._checked(value, 0), writer)
    except TypeError as error:
        if "64-bit" not in str(error) and "key must be str" not in str(error):
            raise
    writer = _json_writer(rules)
    writer.adapts = True
    try:
        return _dumps_or_explain(writer._adapted(writer._checked(value, 0), 0), writer)
    except ValueError as error:
        raise_interrupt(error)
        # Python limits the number of digits that it converts.
        raise TypeError(str(error)) from None


cdef inline bytes _dumps_or_explain(object value, JsonWriter writer):
    try:
        return _dumps(value, writer, _OWN_FORMS)
    except TypeError as error:
        # orjson hides why the conversion failed, even if Ctrl-C or a signal handler has interrupted it.
        if error.__cause__ is not None:
            raise_interrupt(error.__cause__)
        if isinstance(error.__cause__, (UnreadableField, WouldChange, TooLarge)):
            raise error.__cause__ from error.__cause__.__cause__
        if isinstance(error.__cause__, Exception) and "not JSON serializable" in str(error):
            raise TypeError(str(error.__cause__)) from error.__cause__
        if error.__cause__ is not None and not isinstance(error.__cause__, Exception):
            raise error.__cause__ from None
        raise


cdef inline JsonWriter _json_writer(Rules rules):
    cdef JsonWriter writer = JsonWriter.__new__(JsonWriter)
    writer.rules = rules
    writer.room = PY_SSIZE_T_MAX if rules == ANY_VALUE else MAX_EVENT + SIZE_MARGIN
    return writer


@cython.final
@cython.internal
@cython.no_gc
@cython.freelist(4)
cdef class JsonWriter:
    """Checks each part of one value before orjson writes it. orjson calls it for the parts that it does not know."""

    cdef Rules rules
    # The bytes that are left. Each part counts with a lower bound. orjson crashes the process if it runs out of memory.
    cdef Py_ssize_t room
    cdef bint adapts

    def __call__(self, value, /):
        return self._adapted(self._json_form(value), 0) if self.adapts else self._json_form(value)

    cdef object _json_form(self, object value):
        text = _iso_text(value)
        if text is not None:
            self._count(len(<str>text))
            return text
        cdef tuple form = _form_of(type(value))
        if form[4]:
            return _Fragment(self._model_text(value, form[0]))
        if form[0] is json_form and hasattr(value, "model_dump_json"):
            return _Fragment(self._model_text(value, model_json))
        if form[3] is not None and form[3](value) > self.room:
            raise TooLarge()
        fields = _simple_fields(value, form)
        return self._checked(form[0](value) if fields is None else fields, 0)

    cdef inline int _count(self, Py_ssize_t size) except -1:
        self.room -= size
        if self.room < 0:
            raise TooLarge()
        return 0

    cdef inline bint _take_scalar(self, PyObject* value) except -1:
        # Check and count a scalar with its comma. Return False for other values.
        cdef PyTypeObject* kind = value.ob_type
        if kind == <PyTypeObject*>str:
            self._count(_text_size(value, self.room) + 3)
        elif kind == <PyTypeObject*>float:
            if _is_refused(_float_of(value), self.rules):
                raise not_finite(_float_of(value), self.rules == TABLE_ROW)
            self._count(4)
        elif kind == <PyTypeObject*>int:
            self._count(2)
        elif value == <PyObject*>None or value == <PyObject*>True or value == <PyObject*>False:
            self._count(5)
        else:
            return False
        return True

    cdef object _checked(self, object value, int depth):
        # Return the value, or a copy in which each enum is replaced by its value. Reading that can run Python code, and so
        # perhaps a signal handler. If it raises, orjson 3.13 crashes the process.
        cdef Py_ssize_t at = 0
        cdef PyObject* name
        cdef PyObject* item
        copy = value
        if depth > MAX_ENUM_DEPTH:
            raise TypeError("Recursion limit reached")
        if type(value) is dict:
            self._count(2)
            while PyDict_Next(value, &at, &name, &item):
                if _is_text(name):
                    self._count(_text_size(name, self.room) + 3)
                if not self._take_scalar(item):
                    key, old = <object>name, <object>item
                    if (new := self._checked(old, depth + 1)) is not old:
                        copy = (<dict>value).copy() if copy is value else copy
                        (<dict>copy)[key] = new
        elif type(value) is list or type(value) is tuple:
            self._count(2)
            while at < PySequence_Fast_GET_SIZE(value):
                if not self._take_scalar(PySequence_Fast_GET_ITEM(value, at)):
                    old = <object>PySequence_Fast_GET_ITEM(value, at)
                    if (new := self._checked(old, depth + 1)) is not old:
                        copy = list(value) if copy is value else copy
                        (<list>copy)[at] = new
                at += 1
        elif strcmp((<PyObject*>value).ob_type.tp_name, b"UUID") == 0:  # orjson writes it without a call.
            self._count(39)
        elif not self._take_scalar(<PyObject*>value) and PyObject_TypeCheck(value, <PyTypeObject*>_Enum):
            return self._checked(_value_of(value), depth + 1)
        return copy

    cdef object _adapted(self, object value, int depth):
        # Return a copy without what orjson refuses: integers beyond 64 bits, and keys of a subclass of str. The limit is that
        # of orjson, and ends a circular reference.
        if depth > 255:
            raise TypeError("the value is nested too deeply, or contains itself")
        if type(value) is int:
            digits = repr(value)
            self._count(len(digits) - 1)
            return _Fragment(digits)
        if type(value) is dict:
            return record(plain_names(value), [self._adapted(item, depth + 1) for item in (<dict>value).values()])
        if type(value) is list or type(value) is tuple:
            return [self._adapted(item, depth + 1) for item in value]
        return value

    cdef object _model_text(self, object model, object write):
        # pydantic and msgspec write a model themselves. Only if it has a doubtful value, it is compared with their JSON.
        if self.rules == ANY_VALUE:
            return write(model)
        cdef Survey survey = _survey_of(model, self.rules, self.room, 1)
        if survey.is_doubtful:
            # The model may exclude or convert that value.
            values = plain_values(model)
            survey = _survey_of(values, self.rules, self.room, 1)
            if survey.room < 0 and not may_shrink(model):
                raise TooLarge()
        text = write(model)
        if not isinstance(text, (str, bytes)):
            raise TypeError(f"model_dump_json must return JSON text as str or bytes, got {type(text).__name__}")
        self._count(len(text))
        if survey.is_doubtful:
            check_kept(values, text, self.rules == TABLE_ROW)
        if type(text) is str and _may_have_constant(text):
            check_constants(text)
        return text


cdef bint _may_have_constant(str text) except -1:
    if not _is_ascii(<PyObject*>text):
        return "NaN" in text or "Infinity" in text
    # The search of C is several times as fast.
    cdef const char* data = PyUnicode_AsUTF8AndSize(text, NULL)
    return strstr(data, b"NaN") != NULL or strstr(data, b"Infinity") != NULL


cdef object _Enum = Enum
# For each class of enums, whether it has the `value` of `Enum`, which only returns `_value_`.
cdef dict _has_plain_value = {}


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
        form = _forms[kind] = tuple(form_of(kind))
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


cdef bytes _event_json(object value, Rules rules):
    # Raise `TypeError` for a value that would change, and `InvalidMessage` for one that is far too large.
    try:
        # Some dicts answer to each name of an attribute.
        if (type(value) is not dict and type(value) not in _PLAIN
                and hasattr(type(value) if isinstance(value, dict) else value, "model_dump_json")):
            try:
                return _encoded_by_user(_json_writer(rules)._model_text(value, model_json), False)
            except WouldChange as error:
                raise TypeError(f"event cannot be stored as JSON: {error.describe()}") from None
        try:
            return _write_json(value, rules)
        except UnreadableField as error:
            raise TypeError(f"event cannot be stored as JSON: {error}") from error.__cause__
        except TypeError as error:
            raise_interrupt(error)
            cause = explain_refusal(value, error, _write_row if rules == TABLE_ROW else _write_event)
            raise TypeError(f"event cannot be stored as JSON: {cause}") from error
    except TooLarge:
        raise _event_too_large(explain_size(value, _write_row, MAX_EVENT)) from None


cdef tuple _PLAIN = (list, str, int, float, bool, type(None))


def _write_event(value):
    return _write_json(value, STRICT)


def _write_row(value):
    return _write_json(value, TABLE_ROW)


cdef object _event_too_large(str got):
    return InvalidMessage(
        f"event must have at most {MAX_EVENT:,} bytes as JSON, got {got}; store large data elsewhere and publish its address",
        "event")


def row_json(row, /):
    """Return a row or a column of a table as `JsonText`. NaN is a missing value there, so it becomes null.

    It raises `TypeError` for each row that it refuses, also for one that is far too large.
    """
    cdef bytes data
    try:
        data = _event_json(row, TABLE_ROW)
        if strstr(data, b"NaN") != NULL:  # The NaN of a Decimal is a missing value too.
            data = _event_json(plain_row(row), TABLE_ROW)
    except InvalidMessage as error:
        raise TypeError(str(error)) from None
    return JsonText.__new__(JsonText, data)
