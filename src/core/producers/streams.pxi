# Streams: the calls of producers that do not wait for each commit. docs/internals/design.md has their rules.
#
# They are in the core so that no signal can interrupt a change of their state.


@cython.final
cdef class Failures:
    """The calls that have failed since the last report.

    Attributes:
        error: a copy of the first error.
        started: how many calls there were, with those that succeeded.
        count: how many failed.
        messages: how many of these were publishes.
        unknown: how many of them all may have taken effect.
    """

    cdef readonly object error
    cdef public Py_ssize_t started
    cdef readonly Py_ssize_t count
    cdef readonly Py_ssize_t messages
    cdef readonly Py_ssize_t unknown

    cdef int _add(self, Operation call, object error) except -1:
        if self.error is None:
            self.error = _copy(error)
        self.count += 1
        self.messages += call.kind == IS_PUBLISH
        self.unknown += isinstance(error, OutcomeUnknown)
        return 0


@cython.final
cdef class Fence:
    """A failed message of a group. Messages of the group fail too if they were made after it and before `lifted_at`.

    Its `owners` are the streams whose messages have failed. Each keeps it in `unseen` until it has got the error.
    `earlier` is the lifted fence that it has replaced, as long as a message behind that one can come back from a batch.
    """

    cdef Fence earlier
    cdef str group
    cdef object error
    cdef long long made
    cdef long long lifted_at
    cdef bint is_background
    cdef set owners

    cdef bint _stops(self, long long made):
        return self.made <= made < self.lifted_at

    cdef object _refusal(self, bint is_retried=False):
        # Return the error for a message behind the fence. It has the kind of the cause, unless that would be untrue.
        text = (f"an earlier message of group {self.group!r} failed, so this call was not sent and nothing was applied; "
                f"the cause: {self.error}")
        if is_retried or isinstance(self.error, (Unavailable, OutcomeUnknown)):
            error = Unavailable(text)
        else:
            kinds = [kind for kind in (StatementError, SchemaError, ConfigError, Closed) if isinstance(self.error, kind)]
            error = (kinds[0] if kinds else RqfastError)(text)
        error.__cause__ = self.error
        return error


@cython.final
cdef class Streams:
    """All streams of one connection, and the fences of its groups.

    Args:
        max_count, max_size: the room for calls in the background, and for their bytes.
        ignores_lost: a lost lease is no failure.

    Attributes:
        active: the streams that have calls, as keys.
        count: how many calls in the background have not ended.
        oldest: none of these calls has a smaller number.
        failures: those of all calls in the background.
        had_fences: a stream has kept a fence of its own at some time.
    """

    cdef Py_ssize_t max_count
    cdef Py_ssize_t max_size
    cdef bint ignores_lost
    cdef readonly dict active
    cdef readonly Py_ssize_t count
    cdef Py_ssize_t size
    cdef readonly long long oldest
    cdef public Failures failures
    cdef public bint is_closed
    cdef readonly bint had_fences
    cdef dict fences
    cdef object lifted
    # Each running `publish_many`, with the number of the last call before it.
    cdef dict running
    # True if waiting calls may have to fail, as after a new fence. `Batcher._remove_refused` then checks them all.
    cdef bint has_news

    def __init__(self, Py_ssize_t max_count=0, Py_ssize_t max_size=0, bint ignores_lost=False):
        self.max_count = max_count
        self.max_size = max_size
        self.ignores_lost = ignores_lost
        self.active = {}
        self.oldest = LLONG_MAX
        self.failures = Failures()
        self.fences = {}
        self.lifted = deque()
        self.running = {}

    @property
    def has_room(self):
        """True if another call in the background fits."""
        return self.count < self.max_count and self.size < self.max_size

    def advance(self):
        """Remove the calls that have ended."""
        cdef Stream stream
        for stream in list(self.active):
            stream._advance()
        self.oldest = LLONG_MAX
        for stream in self.active:
            if stream.is_background:
                self.oldest = min(self.oldest, stream._oldest())

    def abort(self, not_sent, in_flight):
        """Fail all calls that have no result, with one of these errors."""
        cdef Stream stream
        cdef Operation call
        for stream in list(self.active):
            for call in stream.calls.to_list():
                if not call._is_abandoned():
                    call._fail(_copy(in_flight if call.is_sent else not_sent))

    cdef int _lift(self, Fence fence) except -1:
        if fence.lifted_at == LLONG_MAX:
            fence.lifted_at = _calls_made + 1
            self.lifted.append(fence)
            # A running `publish_many` was called before the program saw the error, but makes its next rows after `lifted_at`.
            # It keeps the fence, or those rows would be stored although an earlier message of their group is missing.
            for stream, made in self.running.items():
                if fence.made <= made:
                    (<RowStream>stream).inherited[fence.group] = fence
                    self.had_fences = True
        return 0

    cdef Fence _fence(self, Publish call, object error):
        # Return the fence of a message that has failed.
        cdef Fence fence = self.fences.get(call.group)
        if fence is None or not (fence._stops(call.made) or fence.lifted_at == LLONG_MAX):
            fence = Fence.__new__(Fence)
            fence.group, fence.error, fence.made, fence.lifted_at = call.group, _copy(error), call.made, LLONG_MAX
            fence.is_background, fence.owners = call.stream.is_background, set()
            fence.earlier = self.fences.get(call.group)
            self.fences[call.group] = fence
        fence.made = min(fence.made, call.made)
        self.has_news = True
        return fence

    cdef int _forget_fences(self, long long made) except -1:
        # Drop the lifted fences that cannot stop a call with the number `made` or higher. Calls reach the batcher in the order
        # of their numbers, so no call that such a fence must stop is still to come.
        cdef Fence fence
        while self.lifted and (<Fence>self.lifted[0]).lifted_at <= made:
            fence = self.lifted.popleft()
            fence.earlier = None
            if self.fences.get(fence.group) is fence:
                del self.fences[fence.group]
        return 0

    cdef bint _refuses(self, Operation call) except -1:
        # Fail the call if its stream has given it up, or if it is behind a fence. Return whether it has failed.
        cdef Publish publish
        cdef Fence fence
        cdef Stream owner
        if call._is_given_up():
            call._fail(_copy(call.stream.reason))
            return True
        if not (self.fences or self.had_fences) or call.kind not in (IS_PUBLISH, IS_TRANSACTION):
            return False
        for publish in (<Transaction>call).publishes if call.kind == IS_TRANSACTION else (call,):
            fence = None if call.stream is None else call.stream.unseen.get(publish.group)
            if fence is None or publish.made < fence.made:
                fence = self.fences.get(publish.group)
                while fence is not None and not fence._stops(publish.made):
                    fence = fence.earlier
                if fence is None and type(call.stream) is RowStream:
                    fence = (<RowStream>call.stream).inherited.get(publish.group)
                if fence is None:
                    continue
            if call.stream is None:
                # The caller waits for this call, so the error below reports the failure and lifts the fence. The call does not
                # say which thread or task made it, so lift the fence for all its owners.
                self._lift(fence)
                for owner in fence.owners:
                    owner._lift(fence)
            elif not call.stream.is_background:
                (<RowStream>call.stream).fences.add(fence)
            # A transaction with a settlement gets `Unavailable` whatever the cause, because a worker then sends it again. After
            # any other error, the worker would run the handler again.
            call._fail(fence._refusal(call.kind == IS_TRANSACTION and bool((<Transaction>call).settlements)))
            return True
        return False


cdef class Stream:
    """The calls of one producer that have not ended, in their order.

    Attributes:
        timeout: how long a wait for them may last without progress, in seconds.
        failures: those of its own calls.
        reason: the error for the calls that were given up, or None.
    """

    cdef Streams streams
    cdef OperationQueue calls
    cdef Py_ssize_t size
    cdef readonly bint is_background
    cdef public double timeout
    cdef public Failures failures
    cdef readonly object reason
    cdef long long given_up_to
    # By group, the fences whose error this stream's thread or task has not got yet. They stop its messages even if another
    # thread has lifted them. Otherwise it would continue without knowing that a message is missing.
    cdef dict unseen

    def __init__(self, Streams streams not None, double timeout):
        self.streams = streams
        self.calls = OperationQueue()
        self.is_background = True
        self.timeout = timeout
        self.failures = Failures()
        self.unseen = {}

    def __len__(self):
        return self.calls.size()

    def check(self, Operation call not None):
        """Raise the error that keeps a new call out. That reports the failure of its group."""
        cdef Fence fence
        if self.streams.is_closed:
            raise Closed("this transport was closed")
        if (self.streams.fences or self.unseen) and call.kind == IS_PUBLISH:
            fence = self._lift_group((<Publish>call).group, LLONG_MAX)
            if fence is not None:
                raise fence._refusal()

    def lift(self, str group, long long made):
        """Note that the program has seen the error of its message with this number."""
        self._lift_group(group, made)

    def lift_all(self):
        """Note that its thread or task has seen the errors of all calls in the background."""
        cdef Fence fence
        self.unseen.clear()
        for fence in list(self.streams.fences.values()):
            if fence.is_background:
                self.streams._lift(fence)

    def add(self, Operation call not None):
        """Add a call in the background. It has ended when its future has."""
        self._add(call)
        self.failures.started += 1
        self.streams.failures.started += 1
        self.streams.count += 1
        self.streams.size += call._size()
        self.streams.oldest = min(self.streams.oldest, call.made)

    def advance(self):
        """Remove the calls at its front that have ended."""
        self._advance()

    def unfinished(self):
        """Return its calls that have no result."""
        cdef Operation call
        return [call for call in self.calls.to_list() if not call._is_abandoned()]

    def find(self, long long made):
        """Return its call with this number. The calls must have been added in the order in which they were made."""
        return self.calls.items[bisect_left(self.calls.items, made, self.calls.head, key=attrgetter("made"))]

    def has_ended(self, long long made):
        """Return True if all its calls up to this number have ended."""
        return self._oldest() > made

    def give_up(self, long long made, error):
        """Send none of its calls up to this number again. The batcher fails them with `error`."""
        self.given_up_to = max(self.given_up_to, made)
        self.reason = error
        self.streams.has_news = True

    cdef int _lift(self, Fence fence) except -1:
        if self.unseen.get(fence.group) is fence:
            del self.unseen[fence.group]
        return self.streams._lift(fence)

    cdef Fence _lift_group(self, str group, long long made):
        # Lift the fences that would stop this stream's next message of a group, if the number of their failed message is at
        # most `made`. Return one of them, or None.
        cdef Fence found = None, fence = self.streams.fences.get(group)
        if fence is not None and fence.made <= made and fence.lifted_at == LLONG_MAX:
            self._lift(fence)
            found = fence
        fence = self.unseen.get(group)
        if fence is not None and fence.made <= made:
            self._lift(fence)
            found = fence
        return found

    cdef int _add(self, Operation call) except -1:
        PyObject_GC_UnTrack(call)
        call.stream = self
        _remove_deadline(call)
        if not self.calls.size():
            self.streams.active[self] = None
        self.calls.append(call)
        self.size += call._size()
        return 0

    cdef long long _oldest(self) except -1:
        return self.calls.first().made if self.calls.size() else LLONG_MAX

    cdef int _advance(self) except -1:
        cdef Operation call
        while self.calls.size() and self.calls.first()._has_ended():
            call = self.calls.pop_first()
            self.size -= call._size()
            self._on_ended(call)
        if not self.calls.size():
            self.streams.active.pop(self, None)
        return 0

    cdef int _on_ended(self, Operation call) except -1:
        self.streams.count -= 1
        self.streams.size -= call._size()
        return 0

    cdef int _on_failure(self, Operation call, object error) except -1:
        cdef Fence fence
        if self.streams.ignores_lost and isinstance(error, LeaseLost):
            return 0
        self.failures._add(call, error)
        self.streams.failures._add(call, error)
        if call.kind == IS_PUBLISH:
            fence = self.streams._fence(<Publish>call, error)
            self.streams.had_fences = True
            if self not in fence.owners:
                fence.owners.add(self)
                self.unseen[fence.group] = fence
        return 0
