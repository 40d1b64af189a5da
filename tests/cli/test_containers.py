"""Processes with the same host name and process id, or with the same worker id, are never taken for one."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress

import pytest

import rqfast
from tests.cli.workers import done, pids, wait
from tests.support.command import COMMAND, environment

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="sends signals")]

JOBS = """
import os, time, rqfast
BOX = os.environ["BOX"]

class Named(rqfast.Worker):
    worker_id = "the-one"

kind = Named if os.environ.get("NAMED") else rqfast.Worker
worker = kind(name=os.environ.get("NAME", "shop"), visibility=600, max_poll=0.05)

def note(*words):
    with open("done.txt", "a") as file:
        file.write(" ".join(map(str, words)) + "\\n")

@worker.subscriber(prefix=BOX + "-", concurrency=1, max_attempts=5, dead_letter=True)
def book(event, ctx: rqfast.Context):
    note("start", event, ctx.attempt, BOX, os.getpid())
    while ctx.attempt == 1 and not os.path.exists(f"{event}.go"):
        if os.path.exists(f"{event}.crash"):
            os._exit(9)
        time.sleep(0.02)
"""


@pytest.fixture(scope="module")
def namespace():
    """Return the command that runs another one with process ids of its own."""
    for user in ((), ("--user", "--map-root-user")):
        command = ["unshare", *user, "--pid", "--kill-child"]
        with suppress(OSError):
            if subprocess.run([*command, "true"], capture_output=True).returncode == 0:
                return command
    pytest.skip("this system lets no test create a process namespace")


@contextmanager
def container(place, box, launcher=(), **variables):
    """Run two processes that serve the groups of one box."""
    (place.folder / "jobs.py").write_text(JOBS)
    command = [*launcher, *COMMAND, "work", "jobs:worker", *place.options, "--processes", "2"]
    env = environment(place.folder) | {"BOX": box} | variables
    with (
        (place.folder / "work.log").open("a") as log,
        subprocess.Popen(command, env=env, cwd=place.folder, stdout=log, stderr=log, start_new_session=True) as process,
    ):
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def starts(folder):
    return [(event, int(attempt)) for _, event, attempt, *_ in done(folder)]


def fill_both_boxes(queue, folder):
    """Give each of the four processes a message that it keeps."""
    queue.publish_many((f"{box}-{n}", f"{box}{n}-{turn}") for box in "ab" for n in (1, 2) for turn in ("first", "next"))
    wait(folder, "four busy processes", lambda: len(starts(folder)) == 4)


@pytest.mark.parametrize("name", ["shop", "s" * 300], ids=["short name", "long name"])
def test_a_crash_in_one_container_leaves_the_messages_of_another_alone(place, folder, namespace, name):
    with place.open() as queue, ExitStack() as stack:
        for box in "ab":
            stack.enter_context(container(place, box, namespace, NAME=name))
        fill_both_boxes(queue, folder)
        a, b = ({pid for *_, of, pid in done(folder) if of == box} for box in "ab")
        assert a == b, "the containers must have the same process ids"
        wait(folder, "four reports", lambda: len(queue.workers()) == 4)
        for one in queue.workers():
            assert one.worker_id.startswith(f"{name}@{socket.gethostname()}-"[:100])
            assert one.worker_id.rpartition("-")[2] in a

        held = queue.groups(prefix="a-")
        for n in (1, 2):
            (folder / f"b{n}-next.go").touch()
            (folder / f"b{n}-first.crash").touch()
        wait(folder, "the messages of the dead processes", lambda: not queue.groups(prefix="b-"))
        assert [one.worker_id for one in queue.groups(prefix="a-")] == [one.worker_id for one in held]
        assert sorted(one for one in starts(folder) if one[0].startswith("a")) == [("a1-first", 1), ("a2-first", 1)]


def test_a_worker_id_of_the_user_is_never_released(place, folder):
    with place.open() as queue, container(place, "a", NAMED="1"), container(place, "b", NAMED="1"):
        fill_both_boxes(queue, folder)
        (folder / "b1-first.crash").touch()
        wait(folder, "a new process", lambda: len(pids(folder)) == 5)
        queue.publish("b-3", "b3-first")
        wait(folder, "its first message", lambda: ("b3-first", 1) in starts(folder))
        assert [one.worker_id for one in queue.groups()] == ["the-one"] * 5 and len(starts(folder)) == 5


def test_two_holders_of_one_worker_id_cannot_settle_for_each_other(place):
    with place.open() as first, place.open() as second:
        first.publish_many([("g", 1), ("g", 2)])
        lost = first.claim("the-one")
        assert first.release("g")
        held = second.claim("the-one")
        with pytest.raises(rqfast.LeaseLost):
            first.ack(lost)
        assert first.claim("the-one") is None
        second.ack(held)
        assert first.claim("the-one").event == 2


@pytest.mark.parametrize("run", [False, True], ids=["message", "run"])
def test_a_group_that_another_worker_has_just_taken_is_not_released(place, run):
    with place.open() as queue:
        queue.publish_many((group, n) for group in ("left", "taken") for n in (1, 2, 3))
        for group in ("left", "taken"):
            assert (queue.claim_run if run else queue.claim)("dead", 600, group_id=group)
        # The release names both groups, because the dead worker had both when they were read.
        release = queue._admin.release_held("dead", ["left", "taken"])
        assert queue.release("taken")
        alive = queue.claim("alive", 600, group_id="taken")
        queue._run(release)
        assert [(one.group_id, one.event) for one in queue.claim_many("third", limit=5)] == [("left", 1)]
        queue.ack(alive)
