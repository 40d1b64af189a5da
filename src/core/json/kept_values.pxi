# Finds the parts of a decoded payload that already have their declared type. rqfast.worker.payloads converts the rest.

from cpython.dict cimport PyDict_GetItemWithError, PyDict_Next
from cpython.object cimport PyTypeObject
from cpython.sequence cimport PySequence_Fast_GET_ITEM, PySequence_Fast_GET_SIZE

cdef extern from "Python.h":
    int _is_same_text "PyUnicode_Equal"(PyObject* one, PyObject* other) except -1

cdef enum:
    # Comparing a text with this many others is faster than computing its hash.
    FEW_TEXTS = 8


@cython.final
cdef class Kept:
    """A set of JSON values that need no conversion. It may leave some out, because converting them is only slower.

    Args:
        types: It includes all values of exactly these types.
        texts: It includes these texts.
        items: It includes an array whose items are all in this set.
        values: It includes an object whose values are all in this set.
    """

    cdef readonly frozenset types
    cdef frozenset texts
    cdef tuple few_texts
    cdef Kept items, values
    # The most common entries of `types`.
    cdef bint has_str, has_int, has_float

    def __init__(self, types=(), *, texts=(), Kept items=None, Kept values=None):
        self.types, self.texts = frozenset(types), frozenset(texts)
        self.few_texts = tuple(self.texts) if len(self.texts) <= FEW_TEXTS else None
        self.items = None if list in self.types else items
        self.values = None if dict in self.types else values
        self.has_str, self.has_int, self.has_float = str in self.types, int in self.types, float in self.types

    def __or__(self, Kept other not None):
        return Kept(
            self.types | other.types,
            texts=self.texts | other.texts,
            items=self.items or other.items,
            values=self.values or other.values,
        )

    def includes(self, value):
        return self._includes(<PyObject*>value)

    cdef inline bint _includes(self, PyObject* value) except -1:
        # No Python code runs here, so a value needs no reference of its own.
        if value.ob_type == <PyTypeObject*>str:
            return self.has_str or self._has_text(value)
        if value.ob_type == <PyTypeObject*>int:
            return self.has_int
        if value.ob_type == <PyTypeObject*>float:
            return self.has_float
        return self._includes_other(value)

    cdef inline bint _has_text(self, PyObject* text) except -1:
        cdef Py_ssize_t at
        cdef PyObject* other
        if self.few_texts is None:
            return <object>text in self.texts
        for at in range(len(self.few_texts)):
            other = PySequence_Fast_GET_ITEM(self.few_texts, at)
            if _length_of(text) == _length_of(other) and _is_same_text(text, other):
                return True
        return False

    cdef bint _includes_other(self, PyObject* value) except -1:
        cdef Py_ssize_t at = 0
        cdef PyObject* item
        if value.ob_type == <PyTypeObject*>list and self.items is not None:
            for at in range(PySequence_Fast_GET_SIZE(<object>value)):
                if not self.items._includes(PySequence_Fast_GET_ITEM(<object>value, at)):
                    return False
            return True
        if value.ob_type == <PyTypeObject*>dict and self.values is not None:
            while PyDict_Next(<object>value, &at, NULL, &item):
                if not self.values._includes(item):
                    return False
            return True
        return <object>value.ob_type in self.types


def fields_to_convert(dict value not None, dict fields not None):
    """Return the names of those fields of an object that their `Kept` in `fields` does not include."""
    cdef Kept kept
    cdef PyObject* found
    names = []
    for name, kept in fields.items():
        found = PyDict_GetItemWithError(value, name)
        if found != NULL and not kept._includes(found):
            names.append(name)
    return names
