"""The error of a soak run."""

from ..errors import RqfastError


class SoakError(RqfastError):
    """The run cannot start or finish, for example because the queue exists, or because a process ended."""
