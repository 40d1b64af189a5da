"""The log of a process that runs the user's module. rqfast decides only what that module leaves open."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import wraps
from typing import Any

from ..common.log import Level, stderr_handler


class DefaultLog(ExitStack):
    """Logs to stderr until the block ends, and leaves room for the user's own set-up.

    `logging.basicConfig` does nothing if the root logger has a handler. So ours is only Python's last resort while the
    module is imported and its start-up hooks run.

    Args:
        is_chosen: The level comes from --log-level, and is not the default.
    """

    def __init__(self, level: Level, is_chosen: bool) -> None:
        super().__init__()
        self._level, self._is_chosen = logging.getLevelNamesMapping()[level.upper()], is_chosen
        self._handler = stderr_handler()
        self._has_started = self._has_logged_early = False
        basic_config = self._wrap_basic_config(logging.basicConfig)
        for name, value in (("lastResort", self._handler), ("basicConfig", basic_config)):
            self.callback(setattr, logging, name, getattr(logging, name))
            setattr(logging, name, value)
        # Set it before the import, because a module that chooses WARNING leaves no trace of that. A script that has
        # called the command may have chosen it already.
        if logging.root.level == logging.WARNING and not self._has_users_handler():
            self._set_level(logging.root, self._level)
        if any(map(_is_of_opentelemetry, logging.root.handlers)):  # It turns off the last resort.
            self._add_handler()

    def after_import(self) -> None:
        """Apply --log-level. If the module has a handler and a lower level, its own lines keep that."""
        root = logging.root
        if self._is_chosen and self._has_users_handler():
            self._set_level(logging.getLogger("rqfast"), self._level)
            self._set_level(root, min(root.level, self._level))
        elif self._is_chosen:
            self._set_level(root, self._level)
        if root.handlers:  # A NullHandler turns off the last resort.
            self._add_handler()
        # `dictConfig` disables the loggers that exist. Ours exist only because the command imported rqfast first.
        if logging.getLogger("rqfast.work").disabled:
            for name in ("rqfast", "rqfast.work", "rqfast.worker"):
                logging.getLogger(name).disabled = False

    def after_start(self) -> None:
        """Add our handler, unless the module has its own. A later `basicConfig` no longer replaces it."""
        self._has_started = True
        self._add_handler()

    def _wrap_basic_config(self, basic_config: Callable[..., None]) -> Callable[..., None]:
        """Return a `basicConfig` that adds our handler if `logging.info` calls it. The user's call replaces that."""

        @wraps(basic_config)
        def call(**options: Any) -> None:
            if sys._getframe(1).f_globals is vars(logging):
                self._has_logged_early = True
                return self._add_handler()
            if not self._has_started and _root_handlers() == [self._handler]:
                logging.root.removeHandler(self._handler)
            return basic_config(**options)

        return call

    def _add_handler(self) -> None:
        """Add the handler to the root logger, so that it also gets the lines of loggers that have a handler."""
        if not self._has_users_handler():
            self._handler.addFilter(self._is_unwritten)
            logging.root.addHandler(self._handler)
            self.callback(logging.root.removeHandler, self._handler)

    def _set_level(self, logger: logging.Logger, level: int) -> None:
        self.callback(logger.setLevel, logger.level)
        logger.setLevel(level)

    def _has_users_handler(self) -> bool:
        return any(one is not self._handler and type(one) is not logging.NullHandler for one in _root_handlers())

    def _is_unwritten(self, record: logging.LogRecord) -> bool:
        """Return whether no handler of the user replaces ours: one of the root logger, or one for the terminal.

        If `logging.info` has added ours, only one for the terminal replaces it. The module may be using ours.
        """
        return (self._has_logged_early or not self._has_users_handler()) and not any(
            one is not self._handler
            and isinstance(one, logging.StreamHandler)
            and not isinstance(one, logging.FileHandler)
            and record.levelno >= one.level
            and one.filter(record)
            for one in _handlers_of(record.name)
        )


def _is_of_opentelemetry(handler: logging.Handler) -> bool:
    return type(handler).__module__.startswith("opentelemetry.")


def _root_handlers() -> list[logging.Handler]:
    """Leave out the handler that OpenTelemetry's instrumentation adds. It exports the log, and does not replace it."""
    return [one for one in logging.root.handlers if not _is_of_opentelemetry(one)]


def _handlers_of(name: str) -> Iterator[logging.Handler]:
    logger: logging.Logger | None = logging.getLogger(name)
    while logger is not None:
        yield from logger.handlers
        logger = logger.parent
