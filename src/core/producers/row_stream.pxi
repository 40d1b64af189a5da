# RowStream: the stream of one `publish_many`. It turns rows into messages and collects their seqs.


@cython.final
cdef class RowStream(Stream):
    """The rows of one `publish_many`. The caller's thread adds them, and any thread can hand them over to the batcher.

    Its first failure stops it.

    Args:
        caller: the stream of its thread or task, whose fences stop it too.
        make_operation: converts a row that is not plain, given its position. Raises the error for a bad one.
            It must not compress.
        encode: the `encode` option.
        max_rows, max_size: the rows and bytes of a chunk, after which `put` returns True.

    Attributes:
        add_headers: returns a row with the headers of hooks, or is None.
        compress: the `compress` option.
        on_unsent: is called when there is a row to hand over and there was none before. It can be None.
        clock, until: `put` also returns True once the clock has reached `until`. The clock can be None.
        bookmark: the position of an import with `resume=`, or None.
        taken: how many rows were read, with the skipped ones.
        seqs: those of the rows that are stored, up to the first one that is not.
        duplicates: how many of these rows were published before.
        unknown: how many of the later rows are stored, or may be.
    """

    cdef object make_operation
    cdef object encode
    cdef Py_ssize_t max_rows
    cdef Py_ssize_t max_size
    cdef public object add_headers
    cdef public bint compress
    cdef public object on_unsent
    cdef public object clock
    cdef public double until
    cdef public Bookmark bookmark
    cdef readonly Py_ssize_t taken
    cdef readonly SeqRuns seqs
    cdef readonly Py_ssize_t duplicates
    cdef readonly Py_ssize_t unknown
    cdef list unsent
    cdef Py_ssize_t chunk_rows
    cdef Py_ssize_t chunk_size
    cdef bint has_gap
    cdef bint has_dropped_rest
    cdef set fences
    # The fences of earlier calls that were lifted while it ran, by group.
    cdef dict inherited
    # Its rows fail because the program wants that, or because another import stores them.
    cdef bint sets_no_fences

    def __init__(self, Stream caller not None, make_operation, encode, Py_ssize_t max_rows, Py_ssize_t max_size):
        Stream.__init__(self, caller.streams, caller.timeout)
        self.unseen = caller.unseen
        self.is_background = False
        self.make_operation = make_operation
        self.encode = encode
        self.max_rows = max_rows
        self.max_size = max_size
        self.seqs = SeqRuns()
        self.unsent = []
        self.fences = set()
        self.inherited = {}

    def begin(self):
        """Add the stream to the running ones, until `end` is called."""
        self.streams.running[self] = _calls_made

    @property
    def has_room(self):
        """True if another chunk fits."""
        return not self.calls.size() or (
            self.calls.size() + self.max_rows <= self.streams.max_count and self.size + self.max_size <= self.streams.max_size)

    @property
    def is_stopped(self):
        """True if it sends no more rows."""
        return self.reason is not None

    def fill(self, rows):
        """Take rows until `put` would return True. Return False if the iterator ended first."""
        for row in rows:
            if self._put(row):
                return True
        return False

    def put(self, row):
        """Take one row. Return True if the caller must look at the stream before the next one."""
        return self._put(row)

    def hand_over(self, post):
        """Pass the list of new messages to `post`. It must be C code if another thread can call this too."""
        if self.unsent:
            unsent, self.unsent = self.unsent, []
            post(unsent)

    def cancel(self):
        """Send no more rows, because the program was interrupted."""
        self.sets_no_fences = True
        self._stop(Closed("publish_many was interrupted"))

    def end(self):
        """Stop waiting for the rows in flight, and note that the program gets the result."""
        cdef Operation call
        cdef Fence fence
        self.streams.running.pop(self, None)
        self.cancel()
        for call in self.calls.to_list():
            if not call._is_abandoned():
                call._fail(OutcomeUnknown("publish_many ended while this message was in flight"))
        self._advance()
        for fence in self.fences:
            self._lift(fence)
        self.on_unsent = None

    cdef bint _put(self, object row) except -1:
        cdef Publish call
        if self.bookmark is None:
            call = self._message(row if self.add_headers is None else self.add_headers(row))
        else:
            # The headers of hooks, such as the id of a trace, differ from run to run.
            call = self._message(row)
            self.bookmark._read(call)
            if self.taken < self.bookmark.skipped:
                self.taken += 1
                return self.taken == self.bookmark.skipped or self.taken % self.max_rows == 0
            if self.add_headers is not None:
                call = self._message(self.add_headers(row))
            self.bookmark._take(call)
        if self.compress:
            # The digest has the plain event, so an import can continue with or without the option.
            call.compress()
        # Check this after the last Python code, during which another thread can stop or close it.
        if self.reason is not None:
            return True
        if self.streams.is_closed:
            raise Closed("this transport was closed")
        self.taken += 1
        self._add(call)
        self.unsent.append(call)
        self.chunk_rows += 1
        self.chunk_size += call.size
        if (self.chunk_rows >= self.max_rows or self.chunk_size >= self.max_size
                or (self.clock is not None and <double>self.clock() >= self.until)):
            self.chunk_rows = self.chunk_size = 0
            return True
        if len(self.unsent) == 1 and self.on_unsent is not None:
            self.on_unsent()
        return False

    cdef Publish _message(self, object row):
        cdef Publish call = None
        suspect = None
        if type(row) is tuple and len(<tuple>row) == 2:
            try:
                call = make_simple_publish(
                    (<tuple>row)[0], (<tuple>row)[1], _ZERO, _ZERO, _ZERO, None, None, None, self.encode)
            except (TypeError, InvalidMessage) as error:
                raise_interrupt(error)
                suspect = suspected_interrupt(error)
        if call is None:
            # If the row is wrong, this fails too, and names the row.
            call = self.make_operation(row, self.taken)
        if suspect is not None:
            raise suspect
        return call

    cdef int _on_ended(self, Operation call) except -1:
        cdef Publish row = <Publish>call
        if row.seq is None:
            self.has_gap = True
        elif self.has_gap:
            self.unknown += 1
        else:
            self.seqs._append(row.seq)
            self.duplicates += row.is_duplicate
        return 0

    cdef int _on_failure(self, Operation call, object error) except -1:
        self.failures._add(call, error)
        self.unknown += isinstance(error, OutcomeUnknown)
        if self.bookmark is not None and self.bookmark.has_moved(error):
            self.sets_no_fences = True
        if not self.sets_no_fences:
            self.fences.add(self.streams._fence(<Publish>call, error))
        if not self.has_dropped_rest:
            # The rows that were not sent must not count as unknown.
            self._stop(Unavailable(str(error)) if isinstance(error, OutcomeUnknown) else error)
        return 0

    cdef int _stop(self, object error) except -1:
        cdef Operation call
        self.has_dropped_rest = True
        self.give_up(LLONG_MAX, error)
        for call in self.calls.to_list():
            if not call.is_sent and not call._is_abandoned():
                call._fail(error)
        return 0
