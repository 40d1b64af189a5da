"""Reverse proxies on loopback: nginx, HAProxy, and one that mistreats pipelined requests."""

from __future__ import annotations

import asyncio
import enum
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import pytest

from tests.support.cluster import free_port, wait_until
from tests.support.proxy import Exchange, Proxy, _read_body, _read_head, _Upstream

# It runs as one process, and writes only to its own folder. So it needs no root, and leaves no worker behind.
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    server {{
        listen 127.0.0.1:{port} {ssl};
        {settings}
        location / {{ proxy_pass http://127.0.0.1:{upstream}; }}
    }}
}}
"""
HAPROXY = """
global
    maxconn 100
listen rqlite
    mode http
    bind 127.0.0.1:{port}
    timeout connect 5s
    timeout client 50s
    timeout server 50s
    {settings}
    server node 127.0.0.1:{upstream}
"""
BAD_REQUEST = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 11\r\n\r\nBad Request"


def nginx(
    folder: Path, upstream: int, settings: str = "", tls: tuple[Path, Path] | None = None
) -> AbstractContextManager[str]:
    """Run nginx in front of the port `upstream`, and give its URL. `tls` is a certificate and its key."""
    port, config = free_port(), folder / "nginx.conf"
    if tls:
        settings += f'ssl_certificate "{tls[0]}"; ssl_certificate_key "{tls[1]}";'
    text = NGINX.format(port=port, ssl="ssl" if tls else "", settings=settings, upstream=upstream)
    config.write_text(text, encoding="utf-8")
    return _running("nginx", ["-p", str(folder), "-c", str(config)], "https" if tls else "http", port)


def haproxy(folder: Path, upstream: int, settings: str = "") -> AbstractContextManager[str]:
    """Run HAProxy in front of the port `upstream`, and give its URL."""
    port, config = free_port(), folder / "haproxy.cfg"
    config.write_text(HAPROXY.format(port=port, settings=settings, upstream=upstream), encoding="utf-8")
    return _running("haproxy", ["-db", "-f", str(config)], "http", port)


@contextmanager
def _running(name: str, arguments: list[str], scheme: str, port: int) -> Iterator[str]:
    # On Debian, only root has /usr/sbin on PATH.
    program = shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin"]))
    if program is None:
        pytest.skip(f"no {name}: put it on PATH")

    def listens() -> bool:
        assert process.poll() is None, f"{name} ended before it listened, see its stderr"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL) as process:
        try:
            wait_until(f"{name} to listen", listens)
            yield f"{scheme}://127.0.0.1:{port}"
        finally:
            process.kill()


class OnPipelined(enum.Enum):
    """The reaction to a request that begins before the previous one on its connection is answered.

    The server gets the previous request in each case.

    Attributes:
        SERVE: answer all requests in order.
        DROP: discard the whole request, and keep the connection. So the next reply belongs to a later request.
        CLOSE: close without answering the previous request.
        REFUSE: answer the previous request, then answer 400 and close.
        REFUSE_EARLY: answer 400 in place of the previous reply, and close.
    """

    SERVE = "serve"
    DROP = "drop"
    CLOSE = "close"
    REFUSE = "refuse"
    REFUSE_EARLY = "refuse_early"


class PipelineProxy(Proxy):
    """A fault proxy that reads ahead to notice pipelined requests. `pipelined` counts them."""

    def __init__(self, upstream: int, reaction: OnPipelined) -> None:
        super().__init__("127.0.0.1", upstream)
        self.reaction = reaction
        self.pipelined = 0

    async def _connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server = _Upstream(self)
        last: asyncio.Task[None] | None = None
        self._busy[writer] = True
        try:
            with suppress(OSError, EOFError):
                while head := await _read_head(reader):
                    reaction = OnPipelined.SERVE
                    if last is not None and not last.done():
                        self.pipelined += 1
                        reaction = self.reaction
                        if reaction is OnPipelined.REFUSE:
                            await last
                    if reaction in (OnPipelined.REFUSE, OnPipelined.REFUSE_EARLY):
                        writer.write(BAD_REQUEST)
                    if reaction not in (OnPipelined.SERVE, OnPipelined.DROP):
                        writer.close()
                        break
                    body = await _read_body(reader, head[1], to_end=False)
                    if reaction is OnPipelined.SERVE:
                        method, path, _ = head[0].split(" ", 2)
                        exchange = Exchange(0, method, path, head[1], body)
                        last = asyncio.create_task(self._answer_after(last, exchange, server, writer))
            if last is not None:
                await last
        finally:
            del self._busy[writer]
            server.close()
            writer.transport.abort()

    async def _answer_after(
        self, previous: asyncio.Task[None] | None, exchange: Exchange, server: _Upstream, writer: asyncio.StreamWriter
    ) -> None:
        if previous is not None:
            await previous
        with suppress(OSError, EOFError):
            if await self._act(exchange, self._take(exchange), server, writer):
                return
        writer.close()
