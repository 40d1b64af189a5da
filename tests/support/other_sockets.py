"""Give Linux's sockets the traits of another system, in this process: `RQFAST_SOCKETS=windows` or `macos`.

Wine cannot show them, because it uses Linux's sockets.
"""

import asyncio
import socket
import weakref

from tests.support.ports import WINDOWS_REFUSAL_SECONDS


def like_windows(patch):
    """A closed port refuses a connection of asyncio only after Windows has tried it several times."""
    connect = asyncio.SelectorEventLoop.sock_connect

    async def connect_slowly(loop, sock, address):
        try:
            await connect(loop, sock, address)
        except ConnectionRefusedError:
            if sock.family != socket.AF_UNIX:
                await asyncio.sleep(WINDOWS_REFUSAL_SECONDS)
            raise

    patch.setattr(asyncio.SelectorEventLoop, "sock_connect", connect_slowly)


def like_macos(patch):
    """A bound port without `listen` stays silent, and `listen(0)` means the largest backlog."""
    bind, listen, silent = socket.socket.bind, socket.socket.listen, weakref.WeakSet()

    def bind_silently(sock, address):
        bind(sock, address)
        if sock.family == socket.AF_INET and sock.type == socket.SOCK_STREAM:
            # One connection fills this backlog, and Linux ignores further ones.
            listen(sock, 0)
            socket.create_connection(sock.getsockname()).close()
            silent.add(sock)

    def listen_widely(sock, backlog=0):
        if sock in silent:
            silent.remove(sock)
            sock.accept()[0].close()
        listen(sock, backlog or socket.SOMAXCONN)

    patch.setattr(socket.socket, "bind", bind_silently)
    patch.setattr(socket.socket, "listen", listen_widely)


SYSTEMS = {"windows": like_windows, "macos": like_macos}
