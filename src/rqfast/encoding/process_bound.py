"""Gives a clear error if an object with connections or threads is sent to another process."""

from __future__ import annotations

from typing import ClassVar, Self


class ProcessBound:
    """An object that cannot be pickled. `copy.copy` returns the object itself."""

    __slots__ = ()

    # What to do instead.
    _in_child: ClassVar[str] = "Pass the URL instead, and connect in the child process"

    def __getstate__(self) -> object:
        raise TypeError(
            f"cannot pickle or deep-copy {type(self).__name__}, because it belongs to this process. {self._in_child}"
        )

    def __copy__(self) -> Self:
        # A second object would close the shared connection when it is freed.
        return self
