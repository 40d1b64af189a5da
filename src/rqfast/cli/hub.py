"""`rqfast hub`: let the processes of a machine share transactions."""

import asyncio
import logging
import signal
from typing import TYPE_CHECKING, Annotated

import typer

from ..arguments.database_url import parse_database_url
from ..backends.base import Backend
from ..backends.hub.address import HUB_VARIABLE, hub_path
from ..backends.hub.client import read_status
from ..errors import RqfastError
from ..maintenance.schema_admin import list_queues
from ..sql.names import harel_prefix
from ..transport.connect import make_backend
from .common.console import json_line, print_text
from .common.database import resolve_database
from .common.exit_codes import FAILED, CommandError
from .common.hub_status import describe
from .common.log import Level, log_to_stderr
from .common.metrics import MetricsPort, serve_metrics
from .common.options import Json, Url, UrlFirst
from .common.supervised import Parent

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

log = logging.getLogger("rqfast")


Listen = Annotated[
    str, typer.Option("--listen", envvar=HUB_VARIABLE, help="Socket: unix:/run/rqfast/hub.sock.", metavar="ADDRESS")
]


def hub(
    listen: Listen,
    database: UrlFirst = None,
    url: Url = None,
    group: Annotated[
        str | None, typer.Option("--group", help="Let the members of this system group connect.", metavar="NAME")
    ] = None,
    metrics_port: MetricsPort = None,
    check: Annotated[bool, typer.Option("--check", help="Ask the running hub for its state, and exit.")] = False,
    json: Json = False,
    supervised: Annotated[bool, typer.Option("--supervised", hidden=True)] = False,
    log_level: Annotated[Level, typer.Option(help="Lowest level that is logged to stderr.")] = "info",
) -> None:
    """Merge the requests of all processes on this machine, so that they share transactions.

    Clients use the hub if RQFAST_HUB names its socket. It stores nothing. If it stops, they talk to the database.
    """
    path = hub_path(listen)
    if check:
        _check(path, json)
        return
    where = resolve_database(database or url).url
    log_to_stderr(log_level)
    if supervised:
        Parent()
    asyncio.run(_serve(path, where, group, metrics_port))


def _check(path: str, json: bool) -> None:
    try:
        status = read_status(path)
    except OSError as error:
        raise CommandError(f"the hub at {path} does not answer: {error}", FAILED) from error
    if json:
        json_line(status)
    else:
        print_text(describe(status))


async def _serve(path: str, url: str, group: str | None, metrics_port: int | None) -> None:
    # Not all systems have what this module needs.
    from ..hub.server import Hub

    def open_backend(queue: str | None) -> Backend:
        prefix = harel_prefix(queue)
        return make_backend(url, queue=None if prefix else queue, prefix=prefix, create=False, hub=False)

    def make_registry() -> CollectorRegistry:
        from prometheus_client import REGISTRY

        from ..observe.hub_collector import HubCollector

        HubCollector(server)
        return REGISTRY

    server = Hub(path, open_backend, group)
    if metrics_port is not None:
        serve_metrics(metrics_port, make_registry)
    await server.start()
    log.info("the hub listens at %s for %s", path, open_backend(None).location)
    checking = asyncio.create_task(_check_database(url))
    stopped = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    await stopped.wait()
    checking.cancel()
    await server.close()


async def _check_database(url: str) -> None:
    """Warn if the database does not answer. The hub continues, because it may answer later."""
    try:
        await list_queues(parse_database_url(url))
    except (RqfastError, OSError) as error:
        log.warning("the hub cannot use its database yet: %s", error)
