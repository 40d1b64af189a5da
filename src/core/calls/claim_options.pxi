# ClaimOptions: what a claim asks for, besides a number of messages and a lease.


@cython.final
@cython.dataclasses.dataclass(frozen=True)
cdef class ClaimOptions:
    """The options of a claim. Only claims with equal options share a statement or leases that were claimed ahead.

    Each shortcut names the options that it supports, and compares the others with their defaults. So a claim with a new option
    takes the general form.

    Attributes:
        min_priority: the lowest priority of its groups.
        groups: ("list", JSON list of groups), ("prefix", JSON list of two bounds), or None for all groups. The dispatcher
            changes "prefix" to "indexed" if the prefix has an index.
        run: whether it takes consecutive messages of a group.
        is_ahead: whether it may leave large events in the queue. See sql/queue/ahead.sql.
    """

    min_priority: cython.int = 0
    groups: object = None
    run: cython.bint = False
    is_ahead: cython.bint = False

    def __replace__(self, **changes):
        """For `copy.replace`. Python's dataclasses have this method, and Cython's lack it."""
        return _dataclasses.replace(self, **changes)

    @property
    def selection(self):
        """The options that say which groups it may take. Polls and the asks in a line need only these."""
        return _dataclasses.replace(self, run=False, is_ahead=False) if self.run or self.is_ahead else self

    @property
    def takes_any_group(self):
        """Whether only their priority limits its groups. Then the hint of a reply says whether it will find a message."""
        return self == ClaimOptions(self.min_priority, None, self.run, self.is_ahead)

    @property
    def is_plain(self):
        """Whether the short forms support it. See short_forms.pxi."""
        return self == ClaimOptions(0, self.groups, False, self.is_ahead)
