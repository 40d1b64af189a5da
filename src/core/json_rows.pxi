# Writes plain messages as the JSON object that a statement takes as its parameter.
#
# The request is JSON too, so strings in the object are escaped twice. This code does both in one pass.

from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc

cdef enum:
    FIRST_ROOM = 1 << 12
    # Reserve space for this many string bytes at once.
    CHUNK = 1 << 12


@cython.final
cdef class _JsonObject:
    """A writer of a JSON object whose keys may repeat. With `nested`, the text is a JSON string for a request body."""

    cdef char* data
    cdef Py_ssize_t size
    cdef Py_ssize_t room
    cdef bint nested
    cdef bint first

    def __cinit__(self, bint nested):
        self.nested = nested
        self.room = FIRST_ROOM
        self.data = <char*>PyMem_Malloc(self.room)
        if self.data == NULL:
            raise MemoryError()
        self._put(b'"{' if nested else b"{", 2 if nested else 1)
        self.first = True

    def __dealloc__(self):
        PyMem_Free(self.data)

    cdef inline int _reserve(self, Py_ssize_t more) except -1:
        return self._grow(more) if self.size + more > self.room else 0

    cdef int _grow(self, Py_ssize_t more) except -1:
        self.room += self.room // 2 + more
        cdef char* data = <char*>PyMem_Realloc(self.data, self.room)
        if data == NULL:
            raise MemoryError()
        self.data = data
        return 0

    cdef inline int _put(self, const char* text, Py_ssize_t size) except -1:
        self._reserve(size)
        memcpy(self.data + self.size, text, size)
        self.size += size
        return 0

    cdef int add_key(self, str key) except -1:
        if not self.first:
            self._put(b",", 1)
        self.first = False
        self.add_str(key)
        return self._put(b":", 1)

    cdef int add_str(self, str text) except -1:
        cdef Py_ssize_t size
        cdef const char* data = PyUnicode_AsUTF8AndSize(text, &size)
        return self.add_string(data, size)

    cdef int add_string(self, const char* text, Py_ssize_t size) except -1:
        # The text is UTF-8.
        cdef Py_ssize_t piece
        cdef const Escapes* escapes = &_ESCAPES[1 if self.nested else 0]
        self._quote()
        while size > 0:
            piece = size if size < CHUNK else CHUNK
            self._reserve(piece * MAX_ESCAPE)
            self.size = _escape(self.data + self.size, text, text + piece, escapes) - self.data
            text += piece
            size -= piece
        return self._quote()

    cdef inline int _quote(self) except -1:
        if self.nested:
            return self._put(b'\\"', 2)
        return self._put(b'"', 1)

    cdef object end(self):
        """Return the parameter."""
        if not self.nested:
            self._put(b"}", 1)
            return self.data[:self.size].decode("utf-8")
        self._put(b'}"', 2)
        return _Fragment(PyBytes_FromStringAndSize(self.data, self.size))


cdef object _events_by_group(list calls, bint nested):
    # {group:event,..}
    cdef _JsonObject events = _JsonObject.__new__(_JsonObject, nested)
    cdef Publish call
    cdef Py_ssize_t size = 0
    for call in calls:
        size += call.size
    # Growing would copy the text. The escapes of a typical event add half of its size.
    events._reserve(size + size // 2)
    for call in calls:
        events.add_key(call.group)
        events.add_string(PyBytes_AS_STRING(call.data), PyBytes_GET_SIZE(call.data))
    return events.end()
