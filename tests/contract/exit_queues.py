"""A queue in a file, on a node and through a hub, for a program that runs in a process of its own."""

import json
import socket

import pytest

from tests.support.backends import ENGINES
from tests.support.programs import run_program
from tests.support.views import Queue, queue_name


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster), "hub on file"])
def queue(request):
    if request.param.startswith("hub") and not hasattr(socket, "AF_UNIX"):
        pytest.skip("a hub needs Unix sockets")
    found = Queue(request.param, "sync", ENGINES[request.param](request), queue_name())
    found.open()
    yield found
    found.close()


def run_on(queue, folder, text):
    # With a name, the program needs a lookup.
    return run_program(folder, text, queue.url.replace("127.0.0.1", "localhost"), json.dumps(queue.options))
