"""How long a group waits after a message failed."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeAlias

from ..arguments import validation
from ..errors import ConfigError
from ..messages import Duration


@dataclass(frozen=True, slots=True)
class Exponential:
    """A delay that grows with each attempt: `first`, `first * factor` and so on, up to `most`.

    Args:
        first: the delay after the first failure, in seconds.
        factor: how much the delay grows with each attempt.
        most: the maximum delay, in seconds.
        jitter: the random part of the delay, from 0 to 1. It keeps messages that failed together from returning
            together.

    Example:
        >>> worker.subscriber(group="crm", backoff=Exponential(first=1, most=300))
    """

    first: float = 1.0
    factor: float = 2.0
    most: float = 300.0
    jitter: float = 0.25

    def __post_init__(self) -> None:
        if not 0 <= self.jitter <= 1:
            raise ConfigError(f"jitter must be between 0 and 1, got {self.jitter!r}")
        if not self.factor >= 1:
            raise ConfigError(f"factor must be 1 or more, got {self.factor!r}")
        if not 0 <= self.first <= self.most:
            raise ConfigError(f"first must be between 0 and most, got first={self.first!r} and most={self.most!r}")

    def delay(self, attempt: int) -> float:
        """Return the seconds to wait after the given attempt. The first one is 1."""
        try:
            delay = min(self.first * float(self.factor) ** (attempt - 1), self.most)
        except OverflowError:
            delay = self.most
        return delay * (1 - self.jitter * random.random())


Backoff: TypeAlias = Exponential | Duration | Callable[[int], Duration]
"""An `Exponential`, a number of seconds, or a function from the attempt (1, 2, ..) to seconds."""


DEFAULT_BACKOFF = Exponential()


def as_backoff(value: Backoff | None) -> Callable[[int], float]:
    """Convert the option `backoff` to a function from the attempt to seconds. None means `DEFAULT_BACKOFF`.

    Raises:
        ConfigError: the value is not a back-off.
    """
    if value is None:
        return DEFAULT_BACKOFF.delay
    if isinstance(value, Exponential):
        return value.delay
    if callable(value):
        return lambda attempt: validation.seconds(value(attempt), "backoff")
    seconds = validation.option_seconds(value, "backoff", positive=False)
    return lambda attempt: seconds
