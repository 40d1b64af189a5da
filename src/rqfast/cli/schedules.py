"""`rqfast schedules`: list, pause, resume, run or remove schedules."""

from collections.abc import Callable
from dataclasses import asdict
from typing import Annotated, Any, TypeAlias

import typer

from ..messages import ScheduleInfo
from ..texts.text import brief, describe_queue
from ..transport.sync import Transport
from .common.console import Column, print_list, print_result
from .common.database import name_of, open_queue, open_to_read
from .common.exit_codes import CommandError
from .common.options import Json, Queue, Url
from .common.text import suggest_command

COLUMNS = (
    Column("name", lambda schedule: schedule.name, narrow="fold"),
    Column("when", lambda schedule: schedule.when),
    Column("group", lambda schedule: schedule.group_id, narrow="fold"),
    Column("next run (UTC)", lambda schedule: "paused" if schedule.paused else brief(schedule.next_at)),
    Column("last run (UTC)", lambda schedule: "" if schedule.last_at is None else brief(schedule.last_at)),
    Column("worker", lambda schedule: schedule.worker or "", narrow="drop"),
)

Name: TypeAlias = Annotated[str, typer.Argument(help="Name of the schedule.", metavar="NAME", show_default=False)]

schedules = typer.Typer(name="schedules", help="List, pause, resume, run or remove schedules.", no_args_is_help=True)


@schedules.command("list")
def list_schedules(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """List the schedules of a queue, with their next and last runs."""
    with open_to_read(url, queue) as transport:
        found = transport.schedules()
    print_list(json, found, as_fields, COLUMNS, empty="No schedules.", limit=len(found) + 1)


def as_fields(schedule: ScheduleInfo) -> dict[str, Any]:
    """Return a schedule for JSON, without its payload."""
    return {name: value for name, value in asdict(schedule).items() if name != "raw"}


@schedules.command("pause")
def pause_schedule(name: Name, url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Publish no runs of a schedule until it is resumed."""
    _change(Transport.pause_schedule, "Paused", name, url, queue, json)


@schedules.command("resume")
def resume_schedule(name: Name, url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Publish the runs of a schedule again. What happens to missed ones depends on its catch_up."""
    _change(Transport.resume_schedule, "Resumed", name, url, queue, json)


@schedules.command("run")
def run_schedule(name: Name, url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Publish a run now. The next run does not change."""
    _change(Transport.run_schedule, "Published a run of", name, url, queue, json)


@schedules.command("remove")
def remove_schedule(name: Name, url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Remove a schedule. A worker that declares it adds it again when it starts."""
    _change(Transport.unschedule, "Removed", name, url, queue, json)


def _change(
    call: Callable[[Transport[Any], str], bool], done: str, name: str, url: str | None, queue: str | None, json: bool
) -> None:
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        if not call(transport, name):
            command = suggest_command(queue, "schedules", "list")
            raise CommandError(f"{describe_queue(queue)} has no schedule {name!r}. To list them: {command}")
    print_result(json, {"schedule": name, "queue": queue or ""}, f"{done} schedule {name}.")
