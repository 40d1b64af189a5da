# Looks at a value without copying it: how large it is, and whether JSON can hold it.

from cpython.dict cimport PyDict_Next
from cpython.object cimport PyTypeObject
from cpython.sequence cimport PySequence_Fast_GET_ITEM, PySequence_Fast_GET_SIZE
from libc.math cimport isfinite, isinf

from rqfast.encoding.model_checks import parts_reader

cdef extern from "Python.h":
    bint _is_text "PyUnicode_Check"(PyObject* value)
    bint _is_int "PyLong_Check"(PyObject* value)
    bint _is_ascii "PyUnicode_IS_ASCII"(PyObject* text)
    Py_ssize_t _length_of "PyUnicode_GET_LENGTH"(PyObject* text)
    unsigned int _character_at "PyUnicode_READ_CHAR"(PyObject* text, Py_ssize_t at)
    double _float_of "PyFloat_AS_DOUBLE"(PyObject* value)
    object _dict_of "PyObject_GenericGetDict"(object value, void* context)

cdef enum Rules:
    # Nothing is refused for its size, and NaN and infinity become null.
    ANY_VALUE
    # NaN is a missing value, and infinity is refused.
    TABLE_ROW
    # Both are refused.
    STRICT

cdef enum:
    # orjson reserves up to 16 bytes for each byte of a text. For shorter texts than this, that does no harm.
    LONG_TEXT = 1 << 16
    # About the memory of a small object. All but the scalars count twice.
    OBJECT_BYTES = 32
    # This ends a circular reference.
    MAX_SURVEY_DEPTH = 1024

# The result of `parts_reader` for each class.
cdef dict _parts_readers = {}
cdef object _vars = vars


cdef inline bint _is_refused(double number, Rules rules) noexcept:
    return not isfinite(number) and (rules == STRICT or (rules == TABLE_ROW and isinf(number)))


cdef inline Py_ssize_t _text_size(PyObject* text, Py_ssize_t room) noexcept:
    # Return a lower bound for the bytes in UTF-8. It is exact for a long text whose characters fit into `room`.
    cdef Py_ssize_t length = _length_of(text)
    return length if length < LONG_TEXT or length > room or _is_ascii(text) else _count_utf8(text, length)


cdef Py_ssize_t _count_utf8(PyObject* text, Py_ssize_t length) noexcept:
    cdef Py_ssize_t size = length, at
    cdef unsigned int code
    for at in range(length):
        code = _character_at(text, at)
        size += <int>(code >= 0x80) + <int>(code >= 0x800) + <int>(code >= 0x10000)
    return size


def rough_memory(value, Py_ssize_t most, /):
    """Return about how many bytes a value and its parts take in memory. It stops counting soon after `most`."""
    return most - _survey_of(value, ANY_VALUE, most, OBJECT_BYTES).room


cdef inline Survey _survey_of(object value, Rules rules, Py_ssize_t room, Py_ssize_t each):
    cdef Survey survey = Survey.__new__(Survey)
    survey.rules = rules
    survey.room = room
    survey.each = each
    if survey._add(value, 0):
        survey.is_doubtful = True
    return survey


@cython.final
@cython.internal
@cython.no_gc
@cython.freelist(4)
cdef class Survey:
    """What the parts of a value are like. It also looks into models and sets, which `JsonWriter` does not."""

    cdef Rules rules
    cdef Py_ssize_t room
    # The bytes that count for each part, in addition to its text.
    cdef Py_ssize_t each
    # There is a refused number or an unknown object, or the survey has stopped early.
    cdef bint is_doubtful

    cdef inline bint _take_scalar(self, PyObject* value) noexcept:
        # Count a common scalar. Return False for other values.
        if value.ob_type == <PyTypeObject*>float:
            self.is_doubtful |= _is_refused(_float_of(value), self.rules)
        elif _is_text(value):
            self.room -= _text_size(value, self.room)
        elif value != <PyObject*>None and not _is_int(value):
            return False
        self.room -= self.each
        return True

    cdef bint _add(self, object value, int depth) except -1:
        # Return True to stop, because the room has run out or the value may contain itself.
        cdef Py_ssize_t at = 0
        cdef PyObject* name
        cdef PyObject* item
        if self._take_scalar(<PyObject*>value):
            return self.room < 0
        self.room -= self.each if self.each == 1 else 2 * self.each
        if depth > MAX_SURVEY_DEPTH:
            return True
        if type(value) is dict:
            while self.room >= 0 and PyDict_Next(value, &at, &name, &item):
                if not self._take_scalar(name):
                    # Python code may change the dict, so the value needs a reference first.
                    key, part = <object>name, <object>item
                    if self._add(key, depth + 1) or self._add(part, depth + 1):
                        return True
                elif not self._take_scalar(item):
                    part = <object>item
                    if self._add(part, depth + 1):
                        return True
        elif type(value) is tuple or type(value) is list:
            while self.room >= 0 and at < PySequence_Fast_GET_SIZE(value):
                if not self._take_scalar(PySequence_Fast_GET_ITEM(value, at)):
                    part = <object>PySequence_Fast_GET_ITEM(value, at)
                    if self._add(part, depth + 1):
                        return True
                at += 1
        elif _parts_readers.get(type(value)) is _vars:
            # Most models. Their `__getattr__` makes `vars` slow.
            return self._add(_dict_of(value, NULL), depth + 1)
        elif isinstance(value, (list, tuple, set, frozenset)):
            for part in value:
                if self._add(part, depth + 1):
                    return True
        elif isinstance(value, float):
            self.is_doubtful |= _is_refused(_float_of(<PyObject*>value), self.rules)
        elif isinstance(value, (bytes, bytearray)):
            self.room -= len(value)
        else:
            return self._add_object(value, depth)
        return self.room < 0

    cdef bint _add_object(self, object value, int depth) except -1:
        read = _parts_readers.get(type(value))
        if read is None:
            if len(_parts_readers) >= MAX_FORMS:
                _parts_readers.clear()
            read = _parts_readers[type(value)] = parts_reader(type(value))
        if read is True or read is False:
            self.is_doubtful |= read is False
            return self.room < 0
        try:
            parts = read(value)
        except Exception as error:
            raise_interrupt(error)
            self.is_doubtful = True
            return self.room < 0
        return self._add(parts, depth + 1)
