"""Looks at the bytes of a connection that its peer has not confirmed yet.

The system takes megabytes at once, so only its send queue shows the progress of most uploads. Windows hides that queue.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from contextlib import suppress

if sys.platform == "linux":

    def _queued(sock: socket.socket) -> int:
        import fcntl
        import termios

        # tcp(7) calls this request SIOCOUTQ.
        return int.from_bytes(fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)

else:
    SO_NWRITE = 0x1024

    def _queued(sock: socket.socket) -> int:
        return sock.getsockopt(socket.SOL_SOCKET, SO_NWRITE) if sys.platform == "darwin" else 0


def queued_bytes(sock: socket.socket | None) -> int:
    """Return how many bytes wait in the system."""
    try:
        return 0 if sock is None else _queued(sock)
    except OSError, ValueError, ImportError:
        return 0


def unsent_bytes(transport: asyncio.Transport) -> int:
    """Return how many bytes wait in this process and in the system."""
    return transport.get_write_buffer_size() + queued_bytes(transport.get_extra_info("socket"))


def abort(transport: asyncio.Transport) -> None:
    """Close a connection and drop its send queue, which would otherwise keep a slow link busy."""
    if queued_bytes(sock := transport.get_extra_info("socket")):
        with suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    transport.abort()
