"""The address of a hub, a Unix socket, and the user who runs it."""

from __future__ import annotations

import logging
import os
import socket
import struct
import sys
from pathlib import Path

from ...arguments.options import TransportOptions
from ...errors import ConfigError

log: logging.Logger = logging.getLogger("rqfast")

HUB_VARIABLE = "RQFAST_HUB"
# On macOS, the option that returns the user of the other side. The socket module has no names for it.
SOL_LOCAL, LOCAL_PEERCRED = 0, 1


def hub_path(address: str) -> str:
    """Return the path of the socket in `unix:/path`.

    Raises:
        ConfigError: the address has another form, or this system has no Unix sockets.
    """
    kind, _, path = address.partition(":")
    if kind != "unix" or not os.path.isabs(path):
        raise ConfigError(
            f"the address of a hub is unix: and an absolute path, as in unix:/run/hub.sock, got {address!r}"
        )
    if not hasattr(socket, "AF_UNIX"):
        raise ConfigError("this system has no Unix sockets, so it cannot use a hub; clients talk to the database")
    return path


def chosen_hub(options: TransportOptions) -> str | None:
    """Return the path of the hub's socket: that of the option, or that of RQFAST_HUB. None: use no hub.

    Raises:
        ConfigError: the option is wrong. A wrong variable is only logged.
    """
    hub = options.hub
    if hub is False or options.clock is not None:
        # A hub has the queue's own clock.
        return None
    if isinstance(hub, str):
        return hub_path(hub)
    if hub is not None:
        raise ConfigError(f"hub must be an address such as unix:/run/rqfast/hub.sock, or False, got {hub!r}")
    address = os.environ.get(HUB_VARIABLE)
    if not address:
        return None
    try:
        return hub_path(address)
    except ConfigError as error:
        log.warning("%s is ignored: %s", HUB_VARIABLE, error)
        return None


def peer_user(connection: socket.socket) -> int:
    """Return the user id of the process on the other side."""
    if hasattr(socket, "SO_PEERCRED"):
        size = struct.calcsize("3i")
        _, user, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size))
        return int(user)
    found = connection.getsockopt(SOL_LOCAL, LOCAL_PEERCRED, struct.calcsize("IIh16I"))
    return int(struct.unpack_from("II", found)[1])


def is_trusted(connection: socket.socket, path: str) -> bool:
    """Return whether the hub on the other side belongs to this user, to root, or to the owner of its folder.

    If others can write to one of the folders above the socket, they could have created the rest of the path. Then the
    owner of the folder proves nothing.
    """
    if sys.platform == "win32":
        raise NotImplementedError
    if peer_user(connection) in (os.geteuid(), 0):
        return True
    return not any(folder.stat().st_mode & 0o022 for folder in Path(path).resolve().parents)
