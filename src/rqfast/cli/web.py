"""`rqfast web`: serve the web page of a queue."""

import asyncio
import logging
import os
import socket
from contextlib import closing, suppress
from typing import Annotated

import typer

from ..arguments.database_url import DatabaseUrl
from ..errors import ConfigError, RqfastError
from ..maintenance.schema_admin import list_queues
from ..sql.registry import needs_upgrade
from ..texts.extras import how_to_install
from .common.console import print_text
from .common.database import resolve_database
from .common.exit_codes import InvalidUsage
from .common.log import log_to_stderr
from .common.options import Queue, Url, UrlFirst

AUTH_VARIABLE = "RQFAST_WEB_AUTH"
LOOPBACK = frozenset({"localhost", "127.0.0.1", "::1"})


def web(
    database: UrlFirst = None,
    url: Url = None,
    queue: Queue = None,
    port: Annotated[int, typer.Option(min=1, max=65535, help="Port of the page.")] = 8080,
    host: Annotated[str, typer.Option(help="Address to listen on.", metavar="ADDRESS")] = "127.0.0.1",
    name: Annotated[
        list[str] | None,
        typer.Option(help="Host name under which browsers reach the page. Repeat it for several.", metavar="NAME"),
    ] = None,
    write: Annotated[bool, typer.Option("--write", help="Allow actions, such as pause and redrive.")] = False,
    payload: Annotated[bool, typer.Option("--payload", help="Show payloads and headers.")] = False,
) -> None:
    """Serve a web page that shows the queues of a database. It starts with the one that --queue names.

    Others can reach the page only with --host. Then it needs a password: RQFAST_WEB_AUTH=user:password.
    """
    try:
        import uvicorn

        from ..web.app import app
        from ..web.security import Password, allow_all
    except ModuleNotFoundError as error:
        raise ConfigError(f"the web page needs more packages; {how_to_install('web')}") from error
    where = resolve_database(database or url)
    queue = _first_queue(where) if queue is None else queue
    auth = os.environ.get(AUTH_VARIABLE, "")
    if auth and not all(auth.partition(":")):
        raise ConfigError(f"{AUTH_VARIABLE} must be user:password")
    if not auth and host not in LOOPBACK:
        raise InvalidUsage(f"others can reach {host}, so set {AUTH_VARIABLE}=user:password")
    # A site can point its own name at this computer, but it cannot use the name of another one or an address.
    names = {*LOOPBACK, *(one.lower() for one in (host, *(name or ())))} | ({"*"} if host not in LOOPBACK else set())
    allow = Password(auth) if auth else allow_all
    application = app(where.url, queue=queue, write=write, payload=payload, allow=allow, hosts=names, all_queues=True)
    log_to_stderr("info")
    logging.getLogger("uvicorn").setLevel(logging.WARNING)
    config = uvicorn.Config(application, host, port, log_config=None, access_log=False, server_header=False)
    with closing(_listen(host, port)) as listener:
        shown = f"[{host}]" if ":" in host else host
        print_text(f"The page is at http://{shown}:{port}/ until you press Ctrl-C.")
        uvicorn.Server(config).run([listener])


def _first_queue(where: DatabaseUrl) -> str | None:
    """Return the queue that the page starts with if the database has no default queue."""
    with suppress(RqfastError):
        versions = asyncio.run(list_queues(where))
        if "" not in versions:
            return min(versions, key=lambda name: needs_upgrade(versions[name]), default=None)
    return None


def _listen(host: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family)
    except OSError as error:
        raise ConfigError(f"cannot listen on {host}, port {port}: {error.strerror}; use --port or --host") from error
