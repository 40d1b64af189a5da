# OperationQueue: the operations that wait in a batcher or in a stream.


@cython.final
cdef class OperationQueue:
    """A queue of operations. Reading it from the front may leave some of them in place."""

    cdef list items
    cdef Py_ssize_t head

    def __cinit__(self):
        self._set_items([])

    cdef void _set_items(self, list items):
        # The garbage collector would look at each operation, which is slow because they have left the processor's cache.
        PyObject_GC_UnTrack(items)
        self.items = items
        self.head = 0

    cdef inline int append(self, object call) except -1:
        self.items.append(call)
        return 0

    cdef inline Py_ssize_t size(self) noexcept:
        return len(self.items) - self.head

    cdef int cut(self, Py_ssize_t upto, list kept) except -1:
        if kept:
            self._set_items(kept + self.items[upto:])
        elif upto >= len(self.items):
            self._set_items([])
        elif upto > 4096:
            self._set_items(self.items[upto:])
        else:
            for i in range(self.head, upto):
                self.items[i] = None
            self.head = upto
        return 0

    cdef inline Operation first(self):
        return <Operation>self.items[self.head]

    cdef Operation pop_first(self):
        cdef Operation call = self.first()
        self.items[self.head] = None
        self.head += 1
        if self.head > 4096 and self.head > self.size():
            self.cut(self.head, [])
        return call

    cdef list to_list(self):
        return self.items[self.head:]

    cdef list take_all(self):
        found = [call for call in self.items[self.head:] if call is not None]
        self._set_items([])
        return found
