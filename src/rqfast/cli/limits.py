"""`rqfast limits`: list, set or remove the limits for all workers together."""

from dataclasses import asdict
from typing import Annotated, Literal

import typer

from .. import messages
from ..texts.text import age, describe_queue
from ..texts.units import parse_rate
from ..transport.operating.operator_api import OperatorApi
from .common.console import Column, print_list, print_result
from .common.database import name_of, open_queue, open_to_read
from .common.exit_codes import CommandError, InvalidUsage
from .common.options import Json, Queue, Url
from .common.text import suggest_command

COLUMNS = (
    Column("groups", lambda limit: f"{limit.prefix}*"),
    Column("running", lambda limit: _used(limit.running_now, limit.running), right=True),
    Column("claims", lambda limit: _rate(limit), right=True),
    Column("waiting groups", lambda limit: f"{limit.waiting:,}", right=True),
)


def limits(
    action: Annotated[
        Literal["list", "set", "remove"] | None, typer.Argument(help="What to do. The default is list.")
    ] = None,
    prefix: Annotated[
        str | None, typer.Argument(metavar="PREFIX", help='The beginning of the groups\' names. "" means all.')
    ] = None,
    running: Annotated[int | None, typer.Option(min=1, help="How many of these groups may run at once.")] = None,
    rate: Annotated[
        str | None, typer.Option(metavar="CLAIMS/TIME", help="100/m or 100/60 allows 100 claims in any 60 seconds.")
    ] = None,
    url: Url = None,
    queue: Queue = None,
    json: Json = False,
) -> None:
    """List the limits for all workers together, and how much of each is used.

    "rqfast limits set tenant-7/ --running 5 --rate 100/m" sets a limit for the groups whose names begin with
    tenant-7/. It replaces the one for the same prefix. "rqfast limits remove tenant-7/" removes it.
    """
    if action == "list" and prefix is not None:
        raise InvalidUsage("rqfast limits list shows all limits; omit PREFIX")
    if action in ("set", "remove") and prefix is None:
        raise InvalidUsage(f"pass the beginning of the groups' names: rqfast limits {action} PREFIX")
    is_empty = running is None and rate is None
    if action == "set" and is_empty:
        raise InvalidUsage("rqfast limits set needs --running or --rate")
    if action != "set" and not is_empty:
        raise InvalidUsage("--running and --rate belong to rqfast limits set PREFIX")
    with (open_to_read if prefix is None else open_queue)(url, queue) as transport:
        if prefix is None:
            found = transport.limits()
            print_list(json, found, asdict, COLUMNS, empty="No limits.", limit=len(found) + 1)
            return
        queue = name_of(transport)
        if action == "remove":
            prefix = _existing_prefix(prefix, OperatorApi(transport), queue)
        transport.limit(prefix, running, rate=None if rate is None else _parse(rate))
        text = f"Set the limit of {prefix}*." if action == "set" else f"Removed the limit of {prefix}*."
        print_result(json, {"prefix": prefix, "queue": queue or ""}, text)


def _existing_prefix(given: str, api: OperatorApi, queue: str | None) -> str:
    """Return the prefix of a limit. The list prints it with a *, but a prefix may also end with one."""
    for prefix in (given, given.removesuffix("*")):
        if api.can_remove_limit(prefix):
            return prefix
    command = suggest_command(queue, "limits")
    raise CommandError(f"{describe_queue(queue)} has no limit for {given!r}. To list them: {command}")


def _parse(text: str) -> tuple[int, float]:
    try:
        return parse_rate(text)
    except ValueError as error:
        raise InvalidUsage(f"--rate {error}") from None


def _rate(limit: messages.Limit) -> str:
    return "" if limit.rate is None else f"{_used(limit.claimed_now, limit.rate[0])} in {age(limit.rate[1])}"


def _used(now: int, most: int | None) -> str:
    return f"{now:,}" if most is None else f"{now:,} of {most:,}"
