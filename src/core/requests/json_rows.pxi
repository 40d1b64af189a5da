# Writes the JSON that a statement takes as its parameter, such as that of plain messages.
#
# The request is JSON too, so strings in the parameter are escaped twice. This code does both in one pass.

from cpython.mem cimport PyMem_Free, PyMem_Malloc, PyMem_Realloc

cdef enum:
    FIRST_ROOM = 1 << 12
    # Reserve space for this many string bytes at once.
    CHUNK = 1 << 12


@cython.final
cdef class _JsonWriter:
    """A writer of JSON, in which keys may repeat. With `nested`, the text is a JSON string for a request body."""

    cdef char* data
    cdef Py_ssize_t size
    cdef Py_ssize_t room
    cdef bint nested

    def __cinit__(self, bint nested):
        self.nested = nested
        self.room = FIRST_ROOM
        self.data = <char*>PyMem_Malloc(self.room)
        if self.data == NULL:
            raise MemoryError()
        if nested:
            self.add(c'"')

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

    cdef inline int add(self, char sign) except -1:
        return self._put(&sign, 1)

    cdef int close(self, char bracket) except -1:
        # The bracket replaces the comma after the last item.
        if self.data[self.size - 1] == c',':
            self.size -= 1
        return self.add(bracket)

    @cython.cdivision(True)
    cdef int add_integer(self, long long number) except -1:
        cdef uint64_t rest = 0 - <uint64_t>number if number < 0 else <uint64_t>number, bound = 10
        cdef Py_ssize_t digits = 1
        cdef char* out
        if number < 0:
            self.add(c'-')
        while rest >= bound:
            digits += 1
            bound *= 10
        self._reserve(digits)
        out = self.data + self.size
        self.size += digits
        while digits:
            digits -= 1
            out[digits] = <char>(c'0' + rest % 10)
            rest //= 10
        return 0

    cdef inline int add_integer_key(self, long long key) except -1:
        self._quote()
        self.add_integer(key)
        self._quote()
        return self.add(c':')

    cdef inline int add_key(self, str key) except -1:
        self.add_str(key)
        return self.add(c':')

    cdef inline int add_str(self, str text) except -1:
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

    cdef object parameter(self):
        if not self.nested:
            return self.data[:self.size].decode("utf-8")
        self.add(c'"')
        return _Fragment(PyBytes_FromStringAndSize(self.data, self.size))


cdef object _events_by_group(list calls, bint nested):
    # {group:event,..}
    cdef _JsonWriter events = _JsonWriter.__new__(_JsonWriter, nested)
    cdef Publish call
    cdef Py_ssize_t size = 0
    for call in calls:
        size += call.size
    # Growing would copy the text. The escapes of a typical event add half of its size.
    events._reserve(size + size // 2)
    events.add(c'{')
    for call in calls:
        events.add_key(call.group)
        events.add_string(PyBytes_AS_STRING(call.data), PyBytes_GET_SIZE(call.data))
        events.add(c',')
    events.close(c'}')
    return events.parameter()
