"""Find the fastest setting of each competitor with one short trial per setting."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from .measure import Cost

S = TypeVar("S")


class Best:
    """A cache of the trials and the fastest setting for each question."""

    def __init__(self) -> None:
        self._found: dict[str, tuple[Any, dict[Any, Cost]]] = {}

    def of(self, question: str, settings: Iterable[S], try_one: Callable[[S], Cost]) -> tuple[S, dict[S, Cost]]:
        """Return the best setting and all trials."""
        if question not in self._found:
            trials = {setting: try_one(setting) for setting in settings}
            self._found[question] = max(trials, key=lambda setting: trials[setting].rate), trials
        return self._found[question]
