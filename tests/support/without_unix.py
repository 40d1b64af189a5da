"""Import all of rqfast, and run pytest, without what Windows lacks: `python -m tests.support.without_unix tests/unit`.

This finds missing modules and functions. It does not show how Windows behaves, and child processes still have them.
Only our own modules are deceived, because the standard library needs the real system.
"""

import builtins
import importlib
import os
import pkgutil
import sys
from types import ModuleType

import pytest

MODULES = {"fcntl", "grp", "pty", "pwd", "resource", "termios", "tty"}
NAMES = {
    "os": "O_DIRECTORY O_NOFOLLOW O_NONBLOCK WNOHANG chown fchmod fork getegid geteuid getgid getgrouplist getloadavg "
    "getpgid getuid killpg mkfifo openpty pread register_at_fork sched_getaffinity setpgid setsid statvfs",
    "signal": "SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGTSTP SIGUSR1 SIGUSR2 SIGWINCH alarm "
    "pthread_kill pthread_sigmask setitimer",
    "socket": "AF_UNIX SO_PEERCRED",
    "sys": "",
    "time": "CLOCK_BOOTTIME clock_gettime tzset",
}
VALUES = {("sys", "platform"): "win32", ("os", "name"): "nt"}
# The tests of a wheel must load without these.
NOT_WITH_A_WHEEL = {
    "bench", "django", "fastapi", "httpx", "jinja2", "numpy", "opentelemetry", "playwright", "prometheus_client",
    "pydantic", "requests", "starlette", "taskiq", "uvicorn", "yaml",
}  # fmt: skip

real_import = builtins.__import__


def as_on_windows(module):
    class Module:
        def __getattr__(self, name):
            if name in NAMES[module.__name__].split():
                raise AttributeError(f"Windows has no {module.__name__}.{name}")
            return VALUES.get((module.__name__, name)) or getattr(module, name)

        def __setattr__(self, name, value):
            setattr(module, name, value)

    return Module()


def import_without_unix(name, globals=None, locals=None, fromlist=(), level=0):
    is_ours = not level and (globals or {}).get("__name__", "").startswith(("rqfast", "tests"))
    if is_ours and name.partition(".")[0] in MODULES:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    if is_ours and name == "msvcrt":
        return ModuleType(name)
    module = real_import(name, globals, locals, fromlist, level)
    return as_on_windows(module) if is_ours and name in NAMES else module


def import_rqfast():
    for module in pkgutil.walk_packages(importlib.import_module("rqfast").__path__, "rqfast."):
        try:
            importlib.import_module(module.name)
        except ModuleNotFoundError as error:
            if error.name.partition(".")[0] not in NOT_WITH_A_WHEEL:
                raise


if __name__ == "__main__":
    builtins.__import__ = import_without_unix
    import_rqfast()
    MODULES |= NOT_WITH_A_WHEEL
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    sys.exit(pytest.main(["--assert=plain", "-p", "pytest_timeout", "-p", "no:cacheprovider", *sys.argv[1:]]))
