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
    return f"{digest:016x}"


@cython.final
cdef class Bookmark:
    """The position of an import. Its rows go to the batcher as one transaction at a time, which also moves the position.

    Args:
        skipped, stored: how many rows the queue has, and their digest. It is "" if there are none.
        step, prune: the statements `import_step` and `import_prune`.
    """

    cdef readonly str name
    cdef readonly Py_ssize_t skipped
    cdef str stored
    cdef str step
    cdef str prune
    # The digest of the rows that were read.
    cdef uint64_t read
    # The rows that the batcher has got, and the transaction before them.
    cdef object ready
    cdef Transaction chunk

    def __init__(self, str name not None, Py_ssize_t skipped, str stored not None, str step not None, str prune not None):
        self.name = name
        self.skipped = skipped
        self.stored = stored
        self.step = step
        self.prune = prune
        self.read = FNV_OFFSET
        self.ready = deque()

    @property
    def matches(self):
        """True if the rows that were read are those that the queue has."""
        return self.stored == _digest_text(self.read)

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
        return 0

    cdef Transaction _next_chunk(self, Py_ssize_t max_rows, Py_ssize_t max_size):
        # Return the next rows, or None if there are none or the last ones are still on their way.
        cdef list rows = []
        cdef Py_ssize_t size = 0
        cdef Publish row
        if self.chunk is not None or not self.ready or (<Publish>self.ready[0])._is_abandoned():
            return None
        while self.ready and len(rows) < max_rows and (not rows or size + (<Publish>self.ready[0]).size <= max_size):
            row = self.ready.popleft()
            rows.append(row)
            size += row.size
        statements = [(IMPORT_STEP, [self.step, _json([self.name, self.stored, row.pos, _digest_text(row.digest)])])]
        if row.pos - len(rows) == self.skipped:
            statements.append(("import_prune", [self.prune]))
        self.chunk = Transaction([], rows, statements)
        self.chunk.stream, self.chunk.made, self.chunk.deadline = row.stream, row.made, INFINITY
        self.chunk.size = size
        return self.chunk

    cdef int _on_chunk_ended(self) except -1:
        # If it has failed, the stream has stopped.
        self.stored = _digest_text((<Publish>self.chunk.publishes[-1]).digest)
        self.chunk = None
        return 0

    cdef int _take_back_chunk(self) except -1:
        self.ready.extendleft(reversed(self.chunk.publishes))
        self.chunk = None
        return 0
