"""The periodic jobs that a worker declares."""

from __future__ import annotations

import asyncio
import inspect
import logging
import shlex
from collections.abc import Callable, Iterable, Sequence
from types import SimpleNamespace
from typing import Any, NamedTuple

import orjson

from ...arguments.schedules import MAX_LATE, Rule
from ...errors import ConfigError, RqfastError
from ...transport.aio import AsyncTransport
from ..payloads.type_hints import signature
from ..subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")

# The seconds between two checks of a worker's schedules. The first ones find a service that started at the same time.
INITIAL_INTERVAL, MAX_INTERVAL = 1.0, 60.0
CLASH_ADVICE = "If these are two different jobs, pass name= to one of them"


class Schedule(NamedTuple):
    """A schedule that `Worker.every` has declared."""

    name: str
    rule: Rule
    group: str
    event: Any


class Stored(NamedTuple):
    """A schedule as the queue has it.

    Attributes:
        waiting_run: the seq of its last run, if no handler has begun that.
        is_served: whether a live worker of the service that has declared it has this job.
    """

    group: str
    rule: Rule
    next_at: int
    last_at: int
    is_paused: bool
    is_group_paused: bool
    waiting_run: int | None
    is_served: bool


async def read_schedules(transport: AsyncTransport[Any], names: Iterable[str]) -> dict[str, Stored]:
    """Return those of these schedules that exist."""
    api, wanted = transport.worker_api, orjson.dumps(list(names)).decode()
    [rows] = await api.read(["schedule_states"], [[api.statements.operate["schedule_states"], wanted]])
    return {name: Stored(group, Rule.decode(rule), *rest) for name, group, rule, *rest in rows}


async def store_schedules(transport: AsyncTransport[Any], worker: str, declared: Sequence[Schedule]) -> None:
    """Store the schedules of a starting worker. It must be in the list of live workers.

    Those that it no longer declares stay, because older workers may still run during a deploy.

    Raises:
        ConfigError: another live service has a job with one of these names.
    """
    names = {one.name for one in declared}
    before = await _read_own(transport, worker, names)
    for one in declared:
        if one.name in before:
            await _take_over(transport, one, before[one.name])
        await transport.worker_api.schedule(*one)
    await _read_own(transport, worker, names)  # Another service may have started at the same time.
    for stored in await transport.schedules():
        if stored.worker == worker and stored.name not in names:
            log.warning(
                "the queue keeps the schedule %r, although worker %r does not declare it any more; "
                "to remove it: rqfast schedules remove %s",
                stored.name,
                worker,
                shlex.quote(stored.name),
            )


async def _read_own(transport: AsyncTransport[Any], worker: str, names: set[str]) -> dict[str, Stored]:
    """Like `read_schedules`, but raise `ConfigError` if one of them belongs to another live service."""
    found = await read_schedules(transport, names) if names else {}
    for name, stored in found.items():
        if stored.is_served and stored.rule.worker != worker:
            raise ConfigError(
                f"worker {worker!r} cannot have the job {name!r}, because the running worker {stored.rule.worker!r} "
                f"has a job of that name. {CLASH_ADVICE}. If the job has moved, stop that worker first. One that was "
                "killed counts as running for 150 seconds"
            )
    return found


async def _take_over(transport: AsyncTransport[Any], declared: Schedule, stored: Stored) -> None:
    """Log if a declaration replaces another one. Apply `catch_up` to a run that others published meanwhile."""
    api, name = transport.worker_api, declared.name
    if _describe(stored) != _describe(declared):
        log.warning("schedule %r was %s, and is now %s. %s", name, _describe(stored), _describe(declared), CLASH_ADVICE)
    if declared.rule.catch_up == "none" and stored.waiting_run and (late := api.now() - stored.last_at) > MAX_LATE:
        await api.remove_missed_run(name, stored.next_at, stored.waiting_run)
        log.warning("schedule %r skips a run that is %.0f s late, because it has catch_up='none'", name, late)


def _describe(schedule: Schedule | Stored) -> str:
    owner = "" if schedule.rule.worker is None else f" of worker {schedule.rule.worker!r}"
    return f"'{schedule.rule}' for group {schedule.group!r}{owner}"


async def watch_schedules(transport: AsyncTransport[Any], declared: Sequence[Schedule]) -> None:
    """Log whenever there is a new reason why a job does not run as declared. Run until cancelled."""
    logged: dict[str, str | None] = {}
    interval = INITIAL_INTERVAL
    while declared:
        try:
            stored = await read_schedules(transport, (one.name for one in declared))
        except RqfastError as error:
            log.debug("could not check the schedules: %s", error)
        else:
            for one in declared:
                reason = _obstacle(one, stored.get(one.name))
                if reason not in (None, logged.get(one.name)):
                    log.warning("job %r does not run as declared, because %s", one.name, reason)
                logged[one.name] = reason
        await asyncio.sleep(interval)
        interval = min(2 * interval, MAX_INTERVAL)


def _obstacle(declared: Schedule, stored: Stored | None) -> str | None:
    if stored is None:
        return "its schedule was removed; the next start of this worker stores it again"
    if stored.is_paused:
        return f"its schedule is paused; to resume it: rqfast schedules resume {shlex.quote(declared.name)}"
    if stored.is_group_paused:
        return f"the queue or the group {stored.group!r} is paused"
    if _describe(stored) != _describe(declared):
        return f"its schedule was replaced by {_describe(stored)}. {CLASH_ADVICE}"
    return None


def require_optional_payload(job: Subscription) -> None:
    """Raise `ConfigError` if a job without an event cannot get its runs. Otherwise the first run would show it."""
    try:
        if job.decoder is not None:
            job.decoder(SimpleNamespace(raw="null"))
    except ValueError:
        raise ConfigError(
            f"job {job.name!r} has no event=, so its first parameter gets None; pass event=, or add | None to the "
            "annotation of that parameter"
        ) from None


def with_payload(handler: Callable[..., Any]) -> Callable[..., Any]:
    """Return a handler that takes a payload. It ignores the payload if `handler` has no parameters."""
    try:
        if signature(handler).parameters:
            return handler
    except TypeError, ValueError:
        # The subscription reports what is wrong.
        return handler
    if inspect.iscoroutinefunction(handler):

        async def run_async(_: Any) -> Any:
            return await handler()

        return run_async

    def run(_: Any) -> Any:
        return handler()

    return run
