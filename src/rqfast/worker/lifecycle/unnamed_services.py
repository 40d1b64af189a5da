"""Tells apart services that have left their workers without a name, so that they cannot share a job by chance.

Two such workers are different services if their jobs of one name come from different modules, and they have no other
subscription in common. The second condition lets a deploy move a job to another module.
"""

import inspect
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson

from ...errors import ConfigError
from ...transport.aio import AsyncTransport
from ..subscription import unwrap_partial

DEFAULT_NAME = "worker"


def module_of(handler: Callable[..., Any]) -> str:
    """Return the name of a handler's module, or "" if it has no file. A script has the name of its file."""
    module = inspect.getmodule(unwrap_partial(handler))
    if spec := getattr(module, "__spec__", None):
        return str(spec.name)
    file = getattr(module, "__file__", None)
    return Path(file).resolve().stem if file else ""


async def refuse_shared_job(transport: AsyncTransport[Any], own: dict[str, Any]) -> None:
    """Raise `ConfigError` if another live service without a name has one of the jobs in the report `own`."""
    if not own["modules"]:
        return
    api = transport.worker_api
    [rows] = await api.read(["workers"], [[api.statements.operate["workers"], api.now()]])
    for worker_id, *_, text in rows:
        other = orjson.loads(text)
        for job, module in other["modules"].items():
            if job in own["modules"] and _differ(module, own["modules"][job]) and not _share_more(own, other, job):
                raise ConfigError(
                    f"the job {job!r} of module {own['modules'][job]!r} has the name of a job of module {module!r}, "
                    f"which the running worker {worker_id!r} has. If these are two different jobs, pass name= to one "
                    "of them. If the job has moved, stop that worker first. One that was killed counts as running for "
                    "150 seconds"
                )


def _differ(first: str, second: str) -> bool:
    """Return False also for "jobs" and "shop.jobs", because a module that runs as a script has no package."""
    shorter, longer = sorted((first, second), key=len)
    return bool(shorter) and not f".{longer}".endswith(f".{shorter}")


def _share_more(own: dict[str, Any], other: dict[str, Any], job: str) -> bool:
    theirs = {(one["name"], one["description"]) for one in other["subscriptions"]}
    return any(one["name"] != job and (one["name"], one["description"]) in theirs for one in own["subscriptions"])
