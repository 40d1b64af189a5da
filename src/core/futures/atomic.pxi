# Atomic: a value that threads hand to each other without a lock.


@cython.final
cdef class Atomic:
    """A value whose changes neither a thread nor a signal handler can interrupt."""

    cdef readonly object value

    def __init__(self, value):
        self.value = value

    def replace(self, old, new):
        """Change the value if it is still the object `old`. Return whether it was."""
        if self.value is not old:
            return False
        self.value = new
        return True

    def take(self):
        """Return the value, and leave None."""
        value, self.value = self.value, None
        return value
