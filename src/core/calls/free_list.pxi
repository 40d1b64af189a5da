# Free lists for `Publish` and `Settlement`. Cython has none for subclasses.
#
# They are freed by the batch and then made one by one. Python would count that as growth, and run its garbage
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

# Two full batches of the default size, which is about 2 MB for each class. The GIL guards the lists.
cdef enum:
    MAX_FREE = 10000

cdef struct FreeList:
    Py_ssize_t count
    PyObject* items[MAX_FREE]

cdef FreeList _free_publishes, _free_settlements
# Objects can outlive the module's own references to its classes.
cdef PyTypeObject* _publish_type = <PyTypeObject*>Publish


cdef inline FreeList* _free_list_of(PyTypeObject* kind) noexcept:
    return &_free_publishes if kind == _publish_type else &_free_settlements


cdef PyObject* _allocate_operation(PyTypeObject* kind, Py_ssize_t items) noexcept:
    cdef FreeList* unused = _free_list_of(kind)
    cdef PyObject* memory
    if not unused.count:
        return new_object(kind, items)
    unused.count -= 1
    memory = unused.items[unused.count]
    memset(memory, 0, (<TypeSlots*>kind).tp_basicsize)
    track_object(init_object(memory, kind))
    return memory


cdef void _free_operation(void* memory) noexcept:
    cdef FreeList* unused = _free_list_of((<PyObject*>memory).ob_type)
    if unused.count == MAX_FREE:
        delete_object(memory)
        return
    unused.items[unused.count] = <PyObject*>memory
    unused.count += 1


(<TypeSlots*><PyObject*>Publish).tp_alloc = (<TypeSlots*><PyObject*>Settlement).tp_alloc = _allocate_operation
(<TypeSlots*><PyObject*>Publish).tp_free = (<TypeSlots*><PyObject*>Settlement).tp_free = _free_operation
