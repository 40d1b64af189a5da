# A free list for `Publish`. Cython has none for subclasses.
#
# Messages are freed by the batch and then made one by one. Python would count that as growth, and run its garbage
# collector several times for each batch. It does not count memory that is used again.

from cpython.object cimport PyTypeObject
from libc.string cimport memset

cdef extern from "Python.h":
    ctypedef struct TypeSlots "PyTypeObject":
        Py_ssize_t tp_basicsize
        PyObject* (*tp_alloc)(PyTypeObject*, Py_ssize_t) noexcept
        void (*tp_free)(void*) noexcept
    PyObject* new_object "PyType_GenericAlloc"(PyTypeObject*, Py_ssize_t) noexcept
    PyObject* init_object "PyObject_Init"(PyObject*, PyTypeObject*) noexcept
    void track_object "PyObject_GC_Track"(void*) noexcept
    void delete_object "PyObject_GC_Del"(void*) noexcept

# Two full batches of the default size, which is about 2 MB. The GIL guards the list.
cdef enum:
    MAX_FREE_PUBLISHES = 10000

cdef PyObject* _free_publishes[MAX_FREE_PUBLISHES]
cdef Py_ssize_t _free_publish_count = 0


cdef PyObject* _allocate_publish(PyTypeObject* kind, Py_ssize_t items) noexcept:
    global _free_publish_count
    cdef PyObject* memory
    if not _free_publish_count:
        return new_object(kind, items)
    _free_publish_count -= 1
    memory = _free_publishes[_free_publish_count]
    memset(memory, 0, (<TypeSlots*>kind).tp_basicsize)
    track_object(init_object(memory, kind))
    return memory


cdef void _free_publish(void* memory) noexcept:
    global _free_publish_count
    if _free_publish_count == MAX_FREE_PUBLISHES:
        delete_object(memory)
        return
    _free_publishes[_free_publish_count] = <PyObject*>memory
    _free_publish_count += 1


(<TypeSlots*><PyObject*>Publish).tp_alloc = _allocate_publish
(<TypeSlots*><PyObject*>Publish).tp_free = _free_publish
