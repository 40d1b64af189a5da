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
    """The position of an import. Its rows in a batch form a transaction, which also moves the position.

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

    def __init__(self, str name not None, Py_ssize_t skipped, str stored not None, str step not None, str prune not None):
        self.name = name
        self.skipped = skipped
        self.stored = stored
        self.step = step
        self.prune = prune
        self.read = FNV_OFFSET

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

    cdef Transaction _chunk(self, list rows, Py_ssize_t size):
        # Return the transaction for consecutive rows with this many bytes.
        cdef Publish first = rows[0], last = rows[-1]
        cdef bint is_first = first.pos == self.skipped + 1
        earlier = self.stored if is_first else _digest_text(first.earlier_digest)
        statements = [(IMPORT_STEP, [self.step, _json([self.name, earlier, last.pos, _digest_text(last.digest)])])]
        if is_first:
            statements.append(("import_prune", [self.prune]))
        cdef Transaction chunk = Transaction([], rows, statements)
        chunk.stream, chunk.size = first.stream, size
        return chunk
