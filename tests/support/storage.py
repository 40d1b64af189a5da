"""Temporary storage errors for tests: full disks, files that cannot be written, failing syncs."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import platform
import shutil
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

# System calls by machine: fsync, fdatasync.
SYNCS = {"x86_64": (74, 75), "aarch64": (82, 83)}


@contextlib.contextmanager
def small_disk(folder: Path, size: str) -> Iterator[Path]:
    """Mount a small file system. Skip the test if that fails."""
    mount = shutil.which("mount")
    if sys.platform != "linux" or mount is None or os.geteuid() != 0:
        pytest.skip("a small disk needs root and Linux's tmpfs, which Windows and macOS lack")
    folder.mkdir()
    mounted = subprocess.run(
        [mount, "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(folder)], capture_output=True, check=False, timeout=30
    )
    if mounted.returncode != 0:
        pytest.skip(f"no small disk can be mounted here: {mounted.stderr.decode(errors='replace').strip()}")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=True, timeout=30)


@contextlib.contextmanager
def filled(folder: Path, leave: int = 0) -> Iterator[None]:
    """Fill the disk, except for `leave` bytes."""
    filler = folder / "filler"
    with filler.open("wb", buffering=0) as file:
        while True:
            try:
                file.write(bytes(4096))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                break
        file.truncate(max(0, file.tell() - leave))
    try:
        yield
    finally:
        filler.unlink()


def give_up_rights() -> None:
    """Make this thread and those that it starts obey file modes, even as root. Call it in a child process."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return
    libc = ctypes.CDLL(None, use_errno=True)
    # Drop all capabilities, using version 3 of this interface.
    if libc.capset((ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)()) != 0:
        raise OSError(ctypes.get_errno(), "capset")


class _Instruction(ctypes.Structure):
    _fields_ = (("code", ctypes.c_uint16), ("yes", ctypes.c_uint8), ("no", ctypes.c_uint8), ("k", ctypes.c_uint32))


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_uint16), ("filter", ctypes.POINTER(_Instruction)))


def without_sync(work: Callable[[], object]) -> None:
    """Run `work` in a thread where every sync fails. Skip the test if that is impossible."""
    numbers = SYNCS.get(platform.machine())
    if sys.platform != "linux" or numbers is None:
        pytest.skip("syncs are made to fail on Linux, on x86_64 and aarch64")
    outcome: list[BaseException | None] = []

    def run() -> None:
        try:
            if _refuse(numbers):
                work()
                outcome.append(None)
        except BaseException as error:
            outcome.append(error)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    thread.join(30)
    assert not thread.is_alive(), "waited 30 s for a call whose sync fails"
    if not outcome:
        pytest.skip("this system filters no system calls")
    if outcome[0] is not None:
        raise outcome[0]


def _refuse(numbers: tuple[int, int]) -> bool:
    """Make these system calls fail with EIO in this thread. Return True on success."""
    load, equals, give = 0x20, 0x15, 0x06
    program = (_Instruction * 5)(
        _Instruction(load, 0, 0, 0),
        _Instruction(equals, 1, 0, numbers[0]),
        _Instruction(equals, 0, 1, numbers[1]),
        _Instruction(give, 0, 0, 0x00050000 | errno.EIO),
        _Instruction(give, 0, 0, 0x7FFF0000),
    )
    libc = ctypes.CDLL(None, use_errno=True)
    filters = _Program(len(program), program)
    # PR_SET_NO_NEW_PRIVS, then PR_SET_SECCOMP with a filter. Both are per thread.
    return libc.prctl(38, 1, 0, 0, 0) == 0 and libc.prctl(22, 2, ctypes.byref(filters), 0, 0) == 0


@contextmanager
def held(path: Path) -> Iterator[sqlite3.Connection]:
    """Hold the write lock from another connection."""
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        yield other
        other.execute("ROLLBACK")
