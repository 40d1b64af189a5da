"""The hub's socket. Everyone who can connect to it can use the database."""

from __future__ import annotations

import os
import socket
import stat
import sys
from typing import TYPE_CHECKING

from ..errors import ConfigError

# On Windows, `hub_path` refuses each address before any of this runs.
if TYPE_CHECKING or sys.platform != "win32":
    import fcntl
    import grp
    import pwd


def listen(path: str, group: str | None) -> socket.socket:
    """Return a socket that listens at `path`, in a folder that only this user can enter, or also `group`.

    Raises:
        ConfigError: the folder is open to others, another hub answers there, or the path belongs to something else.
    """
    if sys.platform == "win32":
        raise NotImplementedError
    group_id = None if group is None else _group_id(group)
    _prepare_folder(os.path.dirname(path), group_id)
    folder = os.open(os.path.dirname(path), os.O_RDONLY)
    try:
        # A hub that starts at the same moment would take this socket for an old one until it listens.
        fcntl.flock(folder, fcntl.LOCK_EX)
        _remove_old(path)
        return _bind(path, group_id)
    finally:
        os.close(folder)


def _bind(path: str, group_id: int | None) -> socket.socket:
    if sys.platform == "win32":
        raise NotImplementedError
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        # The folder protects the socket until its own mode is set.
        listener.bind(path)
        if group_id is not None:
            os.chown(path, -1, group_id)
        os.chmod(path, 0o600 if group_id is None else 0o660)
        listener.listen(1024)
    except OSError as error:
        listener.close()
        raise ConfigError(f"the hub cannot listen at {path}: {error.strerror or error}") from None
    return listener


def _group_id(group: str) -> int:
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        return grp.getgrnam(group).gr_gid
    except KeyError:
        raise ConfigError(f"there is no group {group!r}") from None


def _prepare_folder(folder: str, group_id: int | None) -> None:
    """Create the folder, or check that it is private. Then let the group enter it."""
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        os.mkdir(folder, 0o700)
    except FileExistsError:
        pass
    except OSError as error:
        raise ConfigError(f"the folder {folder} cannot be created: {error.strerror}") from None
    found = os.lstat(folder)
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid():
        raise ConfigError(f"{folder} must be a folder of the user who runs the hub")
    if found.st_mode & (0o007 if found.st_gid == group_id else 0o077):
        raise ConfigError(
            f"other users can enter {folder}, and so use the database; choose a folder that only the hub uses, such as "
            f"unix:{folder.rstrip('/')}/rqfast/hub.sock"
        )
    if group_id is not None:
        os.chown(folder, -1, group_id)
        os.chmod(folder, 0o710)


def _remove_old(path: str) -> None:
    """Remove the socket of a hub that has ended."""
    if sys.platform == "win32":
        raise NotImplementedError
    try:
        found = os.lstat(path)
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(found.st_mode) or found.st_uid != os.geteuid():
        raise ConfigError(f"{path} exists and is not a socket of this user")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(path)
        except ConnectionRefusedError, FileNotFoundError:
            os.unlink(path)
            return
        except OSError as error:
            raise ConfigError(f"{path}: it is unclear whether another hub runs there: {error}") from None
    raise ConfigError(f"another hub is running at {path}")


def may_connect(user: int, group: str | None) -> bool:
    """Return whether this user may use the hub: its own user, root, and the members of `group`."""
    if sys.platform == "win32":
        raise NotImplementedError
    if user in (os.geteuid(), 0):
        return True
    if group is None:
        return False
    try:
        found = pwd.getpwuid(user)
    except KeyError:
        return False
    return _group_id(group) in os.getgrouplist(found.pw_name, found.pw_gid)
