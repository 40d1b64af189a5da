"""Asks macOS and Windows for an id of the current boot, and for the seconds since then, with the time asleep.

ctypes is imported late, because Linux does not need it and some builds of Python lack it.
"""

from __future__ import annotations

import struct
import sys
import time

# SYSTEM_TIMEOFDAY_INFORMATION has the number 3. Of its fields, this reads BootTime and BootTimeBias.
TIME_OF_DAY = 3
BOOT_TIME_AND_BIAS = struct.Struct("<q24xq8x")


def macos_boot() -> tuple[str, float]:
    """Return the boot's UUID and age."""
    import ctypes

    if sys.platform == "win32":
        raise OSError("this is not macOS")
    uuid = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(uuid))
    if ctypes.CDLL(None).sysctlbyname(b"kern.bootsessionuuid", uuid, ctypes.byref(size), None, ctypes.c_size_t(0)):
        raise OSError("kern.bootsessionuuid cannot be read")
    # time.monotonic() stops while a Mac sleeps. This clock does not.
    return uuid.value.decode("ascii"), time.clock_gettime(time.CLOCK_MONOTONIC)


def windows_boot() -> tuple[str, float]:
    """Return what the wall clock showed at the boot, and the boot's age."""
    import ctypes

    if sys.platform == "win32":
        fields = ctypes.create_string_buffer(BOOT_TIME_AND_BIAS.size)
        if ctypes.WinDLL("ntdll").NtQuerySystemInformation(TIME_OF_DAY, fields, len(fields), None):
            raise OSError("the boot time cannot be read")
        # Setting the clock moves both numbers by the same amount.
        boot_time, bias = BOOT_TIME_AND_BIAS.unpack(fields.raw)
        # time.monotonic() has another source since Python 3.13, and processes of several versions may share a file.
        milliseconds = ctypes.WinDLL("kernel32").GetTickCount64
        milliseconds.restype = ctypes.c_uint64
        return f"boot at {boot_time - bias}", milliseconds() / 1000
    raise OSError("this is not Windows")
