"""Answers name lookups from a dictionary, in virtual time and without threads."""

import asyncio
import itertools
import socket
import threading
from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch

from rqfast.backends.rqlite.http import host_names

LOOKUP_SECONDS = 0.02


class Future(asyncio.Future):
    """A future whose hash is not its address, so that a lookup wakes its waiters in the same order in each run."""

    def __init__(self, loop, number):
        super().__init__(loop=loop)
        self._number = number

    def __hash__(self):
        return self._number


@contextmanager
def virtual_names(loop):
    """Yield a dictionary for the addresses of each name. The lookup of any other name fails."""
    names, numbers = {}, itertools.count()

    def look_up(name, port, **_):
        if name not in names:
            raise socket.gaierror(socket.EAI_AGAIN, "the name server is down")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port)) for address in names[name]]

    def thread(target, args, **_):
        return SimpleNamespace(start=lambda: loop.call_later(LOOKUP_SECONDS, target, *args))

    with (
        patch("socket.getaddrinfo", look_up),
        patch.multiple(host_names, _names={}, threading=SimpleNamespace(Thread=thread, Lock=threading.Lock)),
        patch.object(loop, "create_future", lambda: Future(loop, next(numbers))),
    ):
        yield names
