"""`rqfast dev`: run the development server."""

from __future__ import annotations

import signal
import time
from pathlib import Path
from typing import Annotated

import typer

from ..devserver import DevServer
from .common.console import print_text


def dev(
    host: Annotated[
        str, typer.Option(help="Address to listen on. The server has no password.", metavar="ADDRESS")
    ] = "127.0.0.1",
    port: Annotated[int, typer.Option(min=0, max=65535, help="Port to listen on. 0 chooses a free one.")] = 4001,
    file: Annotated[
        Path | None, typer.Option(help="SQLite file for the messages. Defaults to a temporary one.")
    ] = None,
    clock_skew: Annotated[float, typer.Option(help="Seconds by which the server's clock is ahead.")] = 0.0,
) -> None:
    """Serve rqlite's HTTP API from a SQLite file, for development only."""
    # SIGTERM must remove the temporary file too.
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with DevServer(file, port, host, allow_remote=True, clock_skew=clock_skew) as server:
            print_text(banner(server))
            while True:
                time.sleep(1)
    except KeyboardInterrupt:
        print_text("Stopped.")
    finally:
        signal.signal(signal.SIGTERM, previous)


def banner(server: DevServer) -> str:
    """Return the server's address and its limits."""
    kept = "are gone when it ends" if server.file is None else f"are kept in {server.file}"
    lines = [
        f"rqfast dev server on {server.url}",
        "  one node without replication, for development only: use rqlite where messages matter",
        f"  messages {kept}",
    ]
    if not server.only_loopback:
        lines.append("  no password: anyone who reaches this address can read and change everything")
    return "\n".join([*lines, f'Connect with rqfast.connect("{server.url}"). Ctrl-C ends it.'])
