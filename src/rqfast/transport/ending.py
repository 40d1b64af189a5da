"""What happens to open queues at the end of a program. docs/internals/design.md has the steps."""

from __future__ import annotations

from ..backends import exiting
from ..backends.sqlite.checkpoint import copy_logs
from ..dispatch import async_ending
from ..dispatch.threads.exit_hooks import at_exit
from ..dispatch.threads.loop_thread import wait_for_dropped
from . import rqlite, sqlite


def _finish_all() -> None:
    exiting.begin()
    sqlite.finish_all()
    rqlite.finish_all()
    async_ending.finish_all(is_last=False)
    wait_for_dropped()
    copy_logs()


def _close_all() -> None:
    async_ending.finish_all(is_last=True)
    sqlite.close_all()
    rqlite.close_all()
    wait_for_dropped()
    copy_logs()


def register() -> None:
    """Register rqfast's exit hook."""
    at_exit(_finish_all, _close_all)
