"""`rqfast top`: watch a queue live. `data.py` polls the data, and `screen.py` draws it."""

import sys
import threading
from collections.abc import Callable
from dataclasses import asdict
from itertools import cycle
from typing import Annotated, Any

import typer
from rich.live import Live

from ...errors import Unavailable
from ...texts.text import describe_queue, escape_control_characters
from ...transport.sync import Transport
from ...verify.cluster import CALL_TIMEOUT
from ..common.console import json_line, make_console, print_error, redact_url
from ..common.database import name_of, open_to_read, resolve_database
from ..common.dead_letters import redriven
from ..common.exit_codes import InvalidUsage
from ..common.options import Json, Queue, Url, duration_option
from ..common.pauses import resume_target
from ..common.terminal import DOWN, ENTER, ESCAPE, UP, Keys
from ..common.text import describe_error, suggest_command
from .data import Snapshot, TopPoller
from .details import dead_letters, first_message
from .screen import View, draw, has_footer

# How long to wait for a key before the screen is drawn again, in seconds.
KEY_TIMEOUT = 0.25


def top(
    url: Url = None,
    queue: Queue = None,
    every: Annotated[float, duration_option(min=0.1, help="Seconds between two updates.")] = 1.0,
    times: Annotated[int | None, typer.Option(min=1, help="Number of updates. Only with --json.")] = None,
    json: Json = False,
) -> None:
    """Watch the rates, states, groups and nodes of a queue live. Press a key to pause, resume, release or redrive.

    With --json, the command prints one line per update. A large queue is updated less often, to spare the database.
    """
    if not json and not (sys.stdin.isatty() and sys.stdout.isatty()):
        command = suggest_command(queue, "stats")
        raise InvalidUsage(f"top needs a terminal; use --json, or {command} for a single look")
    if times is not None and not json:
        raise InvalidUsage("--times can only be used with --json")
    with _open(url, queue, waits=not json) as transport:
        queue = name_of(transport)
        poller = TopPoller(transport, url, queue, every)
        try:
            if json:
                _print_json(poller, times)
            else:
                title = f"{describe_queue(queue)} on {redact_url(resolve_database(url).url)}"
                _Screen(transport, poller, View(title)).run()
        except KeyboardInterrupt:
            return
        finally:
            poller.stop()


def _open(url: str | None, queue: str | None, waits: bool) -> Transport[Any]:
    """Open the queue. With `waits`, wait for a leader, and print what each node answers meanwhile."""
    while True:
        try:
            return open_to_read(url, queue, timeout=CALL_TIMEOUT)
        except Unavailable as error:
            if not waits:
                raise
            print_error(describe_error(error))


def _print_json(poller: TopPoller, times: int | None) -> None:
    while True:
        poller.poll()
        json_line(_fields(poller.data, poller.now()))
        sys.stdout.flush()
        times = None if times is None else times - 1
        if times == 0:
            return
        poller.wait()


def _fields(data: Snapshot, now: float) -> dict[str, Any]:
    published, done = data.history[-1] if data.history else (None, None)
    values: dict[str, Any] = {} if data.stats is None else asdict(data.stats)
    values |= {"published_a_second": published, "done_a_second": done}
    values |= {"error": data.error or data.nodes_error or None}
    if data.stats is not None:
        values["age"] = round(now - data.at, 1)
        values["nodes"] = [asdict(node) for node in data.nodes] if data.knows_nodes(now) else None
    return values


class _Screen:
    """Draws the screen and reacts to keys."""

    def __init__(self, transport: Transport[Any], poller: TopPoller, view: View) -> None:
        self._transport = transport
        self._poller = poller
        self._view = view
        self._console = make_console()
        self._orders = cycle(("depth", "attempts", "oldest"))
        # What the answers to the current question do.
        self._answers: dict[str, Callable[[], str]] = {}

    def run(self) -> None:
        """Run until the user presses q."""
        threading.Thread(target=self._poller.run, name="rqfast-top", daemon=True).start()
        with Keys() as keys, Live(console=self._console, screen=True, auto_refresh=False) as live:
            key = None
            while key is None or self._handle(key):
                live.update(draw(self._poller.data, self._view, *self._console.size, self._poller.now()), refresh=True)
                key = keys.get(KEY_TIMEOUT)

    def _handle(self, key: str) -> bool:
        """React to a key. Return False if the user wants to quit."""
        view = self._view
        if self._answers:
            action = self._answers.get(key.lower())
            self._answers, view.asks, view.line = {}, False, "Cancelled."
            if action is not None:
                self._start(action)
            return True
        view.line = ""
        if key in ("q", "Q"):
            return False
        if key in (UP, DOWN, "k", "j"):
            self._select(-1 if key in (UP, "k") else 1)
        elif key == ESCAPE:
            if view.details is None:
                view.selected = None
            view.details = None
        elif key == ENTER:
            self._start(self._show)
        elif key == "s":
            view.details = None
            view.order = self._poller.order = next(self._orders)
            self._poller.refresh()
        else:
            self._act(key)
        return True

    def _select(self, step: int) -> None:
        names = [group.group_id for group in self._poller.data.groups]
        if not names:
            return
        selected = self._view.selected
        index = names.index(selected) + step if selected in names else 0
        self._view.selected = names[max(0, min(index, len(names) - 1))]
        self._view.details = None

    def _show(self) -> str:
        """Show the first message of the selected group, or the dead letters if none is selected."""
        view, transport = self._view, self._transport
        if view.selected is None:
            view.details = dead_letters(transport)
            return ""
        for group in self._poller.data.groups:
            if group.group_id == view.selected:
                view.details = first_message(transport, group)
                return ""
        return "The group is not in the list any more."

    def _act(self, key: str) -> None:
        """Run the action of a key. Ask first if it concerns the whole queue, dead letters or a running message."""
        group, transport = self._view.selected, self._transport
        target = "the whole queue" if group is None else f"group {escape_control_characters(group)}"
        actions: dict[str, tuple[str, Callable[[], str]]] = {
            "p": (f"Pause {target}?", lambda: _pause(transport, group, target)),
            "r": (f"Resume {target}?", lambda: resume_target(transport, group, target).replace("\n", " ")),
            "d": (f"Redrive the dead letters of {target}?", lambda: redriven(transport.redrive(group))),
        }
        if group is not None:
            question = f"Pause {target} first, so that its worker does not get it again?"
            actions["l"] = (question, lambda: _release(transport, group, target))
        if key not in actions:
            return
        if not has_footer(self._poller.data, *self._console.size, self._poller.now()):
            self._view.line = "The terminal is too small for this key"
            return
        question, action = actions[key]
        if key == "l" and any(one.group_id == group and one.state == "running" for one in self._poller.data.groups):
            self._answers = {"y": lambda: f"{_pause(transport, group, target)} {action()}", "n": action}
        elif key == "l" and any(one.group_id == group and one.sleeping for one in self._poller.data.groups):
            question, self._answers = f"End the sleep of {target}?", {"y": action}
        elif key == "d" or group is None:
            self._answers = {"y": action}
        else:
            self._start(action)
            return
        self._view.line, self._view.asks = f"{question} y/n", True

    def _start(self, action: Callable[[], str]) -> None:
        self._view.line, self._view.details = "…", None
        threading.Thread(target=self._run_action, args=(action,), daemon=True).start()

    def _run_action(self, action: Callable[[], str]) -> None:
        try:
            self._view.line = action()
        except Exception as error:
            self._view.line = describe_error(error)
        self._poller.refresh()


def _pause(transport: Transport[Any], group: str | None, target: str) -> str:
    transport.pause(group)
    return f"Paused {target}."


def _release(transport: Transport[Any], group: str, target: str) -> str:
    if transport.release(group):
        return f"Released {target}."
    return f"Nothing to do: {target} is neither running nor retrying."
