# Bookmark: how far an import with `resume=` has come. sql/operate/imports.sql stores it.

# The digest of the rows is FNV-1a with 64 bits. Queues store it, so what goes into it must never change.
cdef uint64_t FNV_OFFSET = 14695981039346656037ULL
cdef uint64_t FNV_PRIME = 1099511628211ULL

# With this beginning, a failure counts as that of a user's statement and spares the rest of a batch.
cdef str IMPORT_STEP = "with_statements (import_step)"


cdef inline uint64_t _add_field(uint64_t digest, const char* text, Py_ssize_t size) noexcept:
    cdef Py_ssize_t at
    for at in range(size):
        digest = (digest ^ <unsigned char>text[at]) * FNV_PRIME
    # A zero byte ends each field. No field contains one.
    return digest * FNV_PRIME


cdef uint64_t _add_text(uint64_t digest, str text) except? 0:
    cdef Py_ssize_t size
    cdef const char* data = PyUnicode_AsUTF8AndSize(text, &size)
    return _add_field(digest, data, size)


cdef str _digest_text(uint64_t digest):
    return f"{digest:016x}" if digest else ""


@cython.final
cdef class Bookmark:
    """The position of an import. Its rows in a batch form a transaction, which also moves the position.

    Args:
        skipped, stored: how many rows the queue has, and their digest. It is "" if there are none.
        step: the statement `import_step`.

    Attributes:
        position: how many rows were read. A caller adds those that get no message.
    """

    cdef readonly str name
    cdef readonly Py_ssize_t skipped
    cdef public Py_ssize_t position
    cdef str step
    # The queue's digest at the start, and after all rows that were taken. 0 means that it has none.
    cdef uint64_t stored
    cdef uint64_t expected
    # The digest of the rows that were read.
    cdef uint64_t read

    def __init__(self, str name not None, Py_ssize_t skipped, str stored not None, str step not None):
        self.name = name
        self.skipped = skipped
        self.stored = self.expected = int(stored or "0", 16)
        self.step = step
        self.read = FNV_OFFSET

    @property
    def exists(self):
        """True if the queue knew the name."""
        return self.stored != 0

    @property
    def matches(self):
        """True if the rows that were read are those that the queue has."""
        return self.stored == self.read

    def seek(self, Py_ssize_t position, uint64_t digest):
        """Continue after this many rows with this digest, for a caller that skips and compares them itself."""
        self.skipped, self.position, self.read = 0, position, digest

    def save(self):
        """Return a transaction without messages that stores the position and the digest."""
        earlier, self.expected = self.expected, self.read
        return Transaction([], [], self._move(earlier, self.position, self.read))

    cpdef bint has_moved(self, error) except -1:
        """Return True if this error means that somebody else has changed the stored position."""
        return isinstance(error, StatementError) and error.statement.startswith(IMPORT_STEP) and "NOT NULL" in error.text

    cdef int _read(self, Publish call) except -1:
        cdef uint64_t digest = _add_text(self.read, call.group)
        digest = _add_field(digest, PyBytes_AS_STRING(call.data), PyBytes_GET_SIZE(call.data))
        if call.priority or call._has_options():
            # With `if_waiting`, the dedup id is random. Times are whole milliseconds, which have only one spelling.
            options = (
                call.priority, call.rank, call.headers, None if call.if_waiting else call.dedup_id, call.key,
                call.if_waiting, str(round(call.delay * 1000)), str(round(call.expires * 1000)))
            digest = _add_text(digest, _json(options))
        self.read = _add_field(digest, b"", 0)
        self.position += 1
        return 0

    cdef void _take(self, Publish call) noexcept:
        # Note that the row that was read last will be sent.
        call.pos, call.earlier_digest, call.digest = self.position, self.expected, self.read
        self.expected = self.read

    cdef list _move(self, uint64_t earlier, Py_ssize_t position, uint64_t digest):
        step = _json([self.name, _digest_text(earlier), position, _digest_text(digest)])
        return [(IMPORT_STEP, [self.step, step])]

    cdef Transaction _chunk(self, list rows, Py_ssize_t size):
        # Return the transaction for consecutive rows with this many bytes.
        cdef Publish first = rows[0], last = rows[-1]
        cdef Transaction chunk = Transaction([], rows, self._move(first.earlier_digest, last.pos, last.digest))
        chunk.stream, chunk.size = first.stream, size
        return chunk
