# FutureFactory: makes the futures of calls, and runs the callbacks of a whole batch in one callback of the loop.

from cpython.object cimport PyObject_Call

cdef extern from "Python.h":
    bint PyCFunction_Check(PyObject* value)
    PyObject* PyCFunction_GET_SELF(PyObject* function)
    int PyContext_Enter(object context) except -1
    int PyContext_Exit(object context) except -1


def loop_of_future(future, /):
    """Return the event loop of the future."""
    return future._loop


cdef inline void _preload_callbacks(list collected, Py_ssize_t at) noexcept:
    cdef PyObject* callback
    cdef int part
    if at + 3 * LOOK_AHEAD >= len(collected):
        return
    for part in range(3):
        preload(borrowed_item(collected, at + 3 * LOOK_AHEAD + part))
    callback = borrowed_item(collected, at + 6)
    if PyCFunction_Check(callback):
        # This is the task that it wakes.
        preload(PyCFunction_GET_SELF(callback))
        preload(<char*>PyCFunction_GET_SELF(callback) + 128)


@cython.final
cdef class FutureFactory:
    """A maker of futures for one event loop.

    A future passes each of its callbacks to `loop.call_soon`, which costs more than the rest of a publish. These futures
    get the factory in place of the loop. Inside `with factory:`, it collects their callbacks, and then schedules them as one.

    Args:
        kind: a subclass of asyncio's Future that takes its real loop from the attribute `_loop`.
    """

    cdef object kind
    cdef object loop
    cdef object debug
    cdef dict keywords
    # Callback, future and context, one after another. A tuple for each would be work for the garbage collector.
    cdef list collected

    def __init__(self, kind, loop):
        self.kind = kind
        self.loop = loop
        self.keywords = {"loop": self}
        self.debug = loop.get_debug()

    cpdef object create(self):
        """Return a new future."""
        future = PyObject_Call(self.kind, (), self.keywords)
        future._loop = self.loop
        return future

    def __enter__(self):
        # In debug mode, the loop must see each callback to name the slow ones.
        self.debug = self.loop.get_debug()
        if not self.debug:
            self.collected = []

    def __exit__(self, kind, error, trace):
        collected, self.collected = self.collected, None
        if collected:
            self.loop.call_soon(self._run, collected)

    def _run(self, list collected not None):
        cdef Py_ssize_t at
        for at in range(0, len(collected), 3):
            _preload_callbacks(collected, at)
            callback, future, context = collected[at], collected[at + 1], collected[at + 2]
            collected[at] = collected[at + 1] = None
            try:
                PyContext_Enter(context)
                try:
                    callback(future)
                finally:
                    PyContext_Exit(context)
            except (SystemExit, KeyboardInterrupt):
                # These end the loop. If it runs again, the other callers must still continue.
                self.loop.call_soon(self._run, collected[at + 3:])
                raise
            except BaseException as error:
                self.loop.call_exception_handler({"message": f"Exception in callback {callback!r}", "exception": error})

    # -- what a future needs of its loop --------------------------------------------------------------------

    def call_soon(self, callback, future, /, context=None):
        """Schedule a callback of a future that is done."""
        if self.collected is None or context is None:
            self.loop.call_soon(callback, future, context=context)
        else:
            self.collected.append(callback)
            self.collected.append(future)
            self.collected.append(context)

    def get_debug(self):
        """Return whether the loop is in debug mode."""
        return self.debug

    def call_exception_handler(self, context):
        """Report an error that nobody has read."""
        self.loop.call_exception_handler(context)
