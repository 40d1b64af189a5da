# ClaimFuture: the future of a claim. It unclaims messages that nobody took.

cdef extern from *:
    """
    /* `await` uses am_send if it is set. It returns the result without raising StopIteration. */
    static void rqfast_set_send(PyObject* type, int (*send)(PyObject*, PyObject*, PyObject**)) {
        ((PyTypeObject*)type)->tp_as_async->am_send = (sendfunc)send;
    }
    """
    ctypedef int (*Send)(PyObject*, PyObject*, PyObject**) except -1
    int PYGEN_RETURN
    int PYGEN_NEXT
    void rqfast_set_send(PyObject* kind, Send send)


# The garbage collector tracks it only after it has raised an error. The traceback then refers to the frame that
# holds this future.
@cython.final
cdef class ClaimFuture:
    """A future for claimed messages. It unclaims those that nobody took.

    A task can be cancelled after its claim succeeded, but before it runs again. It never sees the lease, so this
    future unclaims the message, at once or when it is collected. It wraps `inner`, a future of the event loop.
    Tasks wait for `inner` and notify this future when they continue.
    """

    cdef object inner
    cdef object unclaim
    cdef bint is_consumed
    cdef Py_ssize_t waiters
    # A task sets this, as on any future, if a coroutine yields this future itself.
    cdef public object _asyncio_future_blocking

    def __init__(self, inner, unclaim):
        self.inner = inner
        self.unclaim = unclaim
        self._asyncio_future_blocking = False

    @property
    def __class__(self):
        # isinstance() must accept it as a future of the loop.
        return type(self.inner)

    def __getattr__(self, name):
        # A method `close` would always make this class a coroutine. call_future.py decides whether it is one.
        if name == "close":
            return self._close
        # gather() and other asyncio functions also read private attributes.
        return getattr(self.inner, name)

    def result(self):
        """Return the lease or leases. The caller now owns them."""
        try:
            found = self.inner.result()
        except BaseException:
            self._gc_track()
            raise
        self.is_consumed = True
        return found

    def __await__(self):
        cdef _Awaiting awaiting = _Awaiting.__new__(_Awaiting)
        awaiting.future = self
        awaiting.waits = False
        return awaiting

    def __iter__(self):
        return self.__await__()

    def send(self, value, /):
        """Run the next step of the task that wraps this claim: wait for the result, or return it."""
        if self.inner.done():
            raise StopIteration(self.result())
        self.inner._asyncio_future_blocking = True
        return self.inner

    def throw(self, kind, value=None, trace=None, /):
        """Raise an error in the task that wraps this claim, and drop the claim."""
        self.drop()
        self._gc_track()
        raise _error_of(kind, value, trace)

    def _close(self):
        """Drop the claim."""
        self.drop()

    def done(self):
        """Return True if it has a result or was cancelled."""
        return self.inner.done()

    def cancelled(self):
        """Return True if cancelled."""
        return self.inner.cancelled()

    def exception(self):
        """The error, or None."""
        self._gc_track()
        return self.inner.exception()

    def cancel(self, msg=None):
        """Cancel the claim. Return False if it is done."""
        return self.inner.cancel(msg) if msg is not None else self.inner.cancel()

    def get_loop(self):
        """Return its event loop."""
        return self.inner.get_loop()

    def set_result(self, result, /):
        """Set the result."""
        self.inner.set_result(result)

    def set_exception(self, exception, /):
        """Set the error."""
        self.inner.set_exception(exception)

    def add_done_callback(self, fn, /, *, context=None):
        """Call `fn(self)` when it is done."""
        self._gc_track()
        self.inner.add_done_callback(_Callback(fn, self), context=context)

    def remove_done_callback(self, fn, /):
        """Remove all instances of a callback and return their number."""
        return self.inner.remove_done_callback(_Callback(fn, self))

    def drop(self):
        """Cancel the claim. If it is done, unclaim its messages."""
        if not self.cancel():
            self._return()

    cdef int _return(self) except -1:
        if (self.is_consumed or self.waiters or not self.inner.done() or self.inner.cancelled()
                or self.inner.exception() is not None):
            return 0
        found = self.result()
        if found:
            self.unclaim(found if type(found) is list else [found])
        return 0

    cdef int _gc_track(self) except -1:
        if not PyObject_GC_IsTracked(self):
            PyObject_GC_Track(self)
        return 0

    def __del__(self):
        if not self.is_consumed:
            self._return()

    def __repr__(self):
        return f"<ClaimFuture of {self.inner!r}>"


cdef ClaimFuture _claim_future(object inner, object unclaim):
    cdef ClaimFuture future = ClaimFuture.__new__(ClaimFuture)
    future.inner = inner
    future.unclaim = unclaim
    future._asyncio_future_blocking = False
    PyObject_GC_UnTrack(future)
    return future


cdef object _error_of(object kind, object value, object trace):
    # Return the error that a coroutine's `throw` must raise.
    if value is None:
        value = kind() if isinstance(kind, type) else kind
    return value if trace is None else value.with_traceback(trace)


@cython.final
cdef class _Callback:
    """A callback for the inner future."""

    cdef object callback
    cdef ClaimFuture future

    def __init__(self, callback, ClaimFuture future):
        self.callback = callback
        self.future = future

    def __call__(self, inner):
        return self.callback(self.future)

    def __eq__(self, other):
        return type(other) is _Callback and self.callback == (<_Callback>other).callback

    def __hash__(self):
        return hash(self.callback)


@cython.final
@cython.freelist(1024)
@cython.nonecheck(True)
cdef class _Awaiting:
    """One `await` of a claim. If a program creates it through `type()`, it has no future and must raise, not crash."""

    cdef ClaimFuture future
    cdef bint waits

    def __await__(self):
        return self

    def __iter__(self):
        return self

    def __next__(self):
        inner = self._wait()
        if inner is None:
            raise StopIteration(self.future.result())
        return inner

    def send(self, value):
        """Go on."""
        return self.__next__()

    def throw(self, kind, value=None, trace=None):
        """Stop waiting and raise the error, such as a cancellation."""
        self.close()
        self.future._gc_track()
        raise _error_of(kind, value, trace)

    def close(self):
        """Stop waiting for the claim."""
        self._go_on()
        self.future._return()

    cdef object _wait(self):
        # Return what the task must wait for, or None if it is done.
        cdef object inner = self.future.inner
        if self.waits or inner.done():
            self._go_on()
            return None
        self.waits = True
        self.future.waiters += 1
        inner._asyncio_future_blocking = True
        return inner

    cdef void _go_on(self):
        if self.waits:
            self.waits = False
            self.future.waiters -= 1

    cdef int _step(self, PyObject** result) except -1:
        cdef object found = self._wait()
        cdef int step = PYGEN_NEXT
        if found is None:
            found = self.future.result()
            step = PYGEN_RETURN
        Py_INCREF(found)
        result[0] = <PyObject*>found
        return step


cdef int _send(PyObject* awaiting, PyObject* value, PyObject** result) except -1:
    # -1 is PYGEN_ERROR.
    result[0] = NULL
    return (<_Awaiting>awaiting)._step(result)


rqfast_set_send(<PyObject*>_Awaiting, _send)
