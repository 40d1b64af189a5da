"""Describe the public surface as subjects and their words. `python -m tests.released.surface` adds it to the list.

A parameter is written as `position:name=default`. The position and the default can be absent.
"""

from __future__ import annotations

import importlib
import importlib.util
import inspect
import json
import re
import tempfile
import typing
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import chdir
from datetime import timedelta
from pathlib import Path
from typing import Any

from prometheus_client import CollectorRegistry

import rqfast
import rqfast.web
from rqfast.observe.prometheus import Metrics, QueueCollector
from tests.support.command import call, commands, rqfast_command
from tests.support.public import MODULES
from tests.web.incident import running

Facts = Iterator[tuple[str, Iterable[str]]]
Surface = dict[str, list[str]]

LIST = Path(__file__).with_name("surface.txt")
NOT_INSTALLED = tuple(name for name, needs in MODULES.items() if needs and not importlib.util.find_spec(needs))
# These take or return internal objects.
INTERNAL = {"attach", "detach", "worker_api", "settle"}
CREATED_BY_RQFAST = {"Transport", "AsyncTransport", "Context", "BlockingTest", "CallFuture", "Handling"}
JSON_COMMANDS = (
    "stats", "queues", "groups", "top --times 1", "peek ready --payload", "find key --payload", "history", "limits",
    "dead list", "dead show 1 --payload", "schedules list", "schema show", "schema check", "schema upgrade", "verify",
    "dead errors", "publish --file rows.jsonl --group-field group", "backup copy.db", "restore copy.db --yes",
    "publish new 1", "pause new", "resume new", "release running", "cancel key", "delete 2", "purge new --yes",
    "dead redrive 1", "dead drop --all --yes", "schema finish", "bench --seconds 0.1",
    "replay none --since 2200-01-01 --until 2200-01-02 --yes",
)  # fmt: skip
APP = """
import rqfast

worker = rqfast.Worker()
worker.subscriber(group="work", name="handler")(lambda event: worker.stop())
"""


def default_of(value: Any) -> str:
    return "=" + (repr(value).replace(" ", "_") if type(value) in (str, int, float, bool, type(None)) else "?")


def parameters(function: Any) -> Iterator[str]:
    try:
        found = [one for one in inspect.signature(function).parameters.values() if one.name not in ("self", "cls")]
    except TypeError, ValueError:
        return
    for position, one in enumerate(found, 1):
        if one.kind is one.VAR_KEYWORD:
            yield from options(function.__init__ if isinstance(function, type) else function, one.name)
        elif one.kind is not one.VAR_POSITIONAL and not one.name.startswith("_"):
            place = "" if one.kind is one.KEYWORD_ONLY else f"{position}:"
            yield place + one.name + ("" if one.default is one.empty else default_of(one.default))


def options(function: Any, name: str) -> Iterator[str]:
    """Yield the keys of `**options: Unpack[...]`."""
    for form in (function, *typing.get_overloads(function)) if inspect.isfunction(function) else ():
        if unpacked := re.match(r"Unpack\[(\w+)", str(form.__annotations__.get(name))):
            yield from (f"{key}=?" for key in form.__globals__[unpacked[1]].__annotations__)


def python() -> Facts:
    public: dict[Any, str] = {}
    for path in (*MODULES, "rqfast.web", "rqfast.connect"):
        if path not in NOT_INSTALLED:
            module = importlib.import_module(path)
            yield path, module.__all__
            for name in module.__all__:
                value = getattr(module, name, None)
                if inspect.isclass(value) or inspect.isfunction(value):
                    public.setdefault(value, f"{path}.{name}")
    for value, subject in public.items():
        if value.__name__ not in CREATED_BY_RQFAST:
            yield f"{subject}()", parameters(value)
        if isinstance(value, type):
            yield from members(subject, value, public)


def members(subject: str, kind: type, public: dict[Any, str]) -> Facts:
    """Yield the members of a class. A public base class stands for its own."""
    for base in kind.__mro__[:-1]:
        if base is not kind and (base in public or base.__module__ == "builtins"):
            yield subject, [f"<{base.__name__}>"]
        elif base.__module__.startswith("rqfast"):
            names = [name for name in vars(base) if not name.startswith("_") and name not in INTERNAL]
            yield subject, names
            for name in names:
                if inspect.isroutine(getattr(kind, name)):
                    yield f"{subject}.{name}()", parameters(getattr(kind, name))


def flags() -> Facts:
    for name, command in commands().items():
        for one in command.params:
            default = "" if one.required else default_of(one.default)
            yield f"command {name}()", [flag + default for flag in (*one.opts, *one.secondary_opts)]


def keys(value: Any, prefix: str = "") -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from keys(item, prefix)
    elif isinstance(value, dict):
        for key, item in value.items():
            yield prefix + key
            yield from keys(item, f"{prefix}{key}.")


def outputs(url: str) -> Facts:
    """Fill a queue. Yield its metrics and the JSON keys of the commands."""
    registry = CollectorRegistry()
    hooks = [Metrics(registry=registry)]
    with rqfast.connect(url, hooks=hooks) as queue:
        queue.keep_history(900)
        queue.limit("limited", 1)
        queue.schedule("rare", timedelta(days=9000), "scheduled")
        queue.publish_many([("dead", 1), ("running", 1), ("done", 1)])
        queue.dead_letter(queue.claim(), "why")
        queue.claim(visibility=900)
        queue.publish("ready", 1, key="key")
        worker = rqfast.Worker(url, hooks=hooks)
        worker.subscriber(group="done", name="handler")(lambda event: worker.stop())
        worker.run()
        QueueCollector(queue, registry=registry, timeout=60)
        for family in registry.collect():
            labels = [pair for sample in family.samples for pair in sample.labels.items() if pair[0] != "le"]
            yield f"metric {family.name}", [family.type, *(f"{name}/{value}" for name, value in labels)]
    Path("rows.jsonl").write_text('{"group": "file"}\n', encoding="utf-8")
    for command in JSON_COMMANDS:
        yield f"json {command}", keys(call(*command.split(), "--json", "--url", url).ok.json)


def outputs_of_workers(url: str) -> Facts:
    """Yield the JSON keys of the commands that need a running worker."""
    Path("app.py").write_text(APP, encoding="utf-8")
    worker = rqfast.Worker(url)
    worker.subscriber(group="idle", name="handler")(lambda event: None)
    with rqfast.connect(url) as queue, running(worker, queue):
        yield "json workers", keys(call("workers", "--json", "--url", url).ok.json)
        yield "json subscriptions", keys(call("subscriptions", "--json", "--url", url).ok.json)
        queue.publish("work", 1)
    yield "json work", keys(json.loads(rqfast_command(Path.cwd(), "work", "app:worker", "--json", "--url", url).stdout))


def routes(url: str) -> Facts:
    app: Any = rqfast.web.app(url, write=True, allow=lambda *_: "operator")
    while not hasattr(app, "routes"):
        yield "web actions", sorted(getattr(app, "_actions", ()))
        app = app._app if hasattr(app, "_app") else app.app
    for route in app.routes:
        yield f"route {route.path}", sorted(getattr(route, "methods", None) or ["mount"])


def current(folder: Path) -> Surface:
    url = str(folder / "q.db")
    found: Surface = defaultdict(list)
    with chdir(folder):
        for facts in (python(), flags(), outputs(url), outputs_of_workers(url), routes(url)):
            for subject, words in facts:
                found[subject] += words
    return found


def listed() -> Surface:
    lines = (line.partition(" |") for line in LIST.read_text(encoding="utf-8").splitlines())
    return {subject: words.split() for subject, _, words in lines}


def breaks(promised: Surface, found: Surface) -> Iterator[str]:
    """Yield what is missing, and the required arguments that are new."""
    for subject, words in promised.items():
        now = found.get(subject, [])
        # A parameter may gain a position or a default.
        offered = {*now, *(re.sub(r"^\d+:", "", word) for word in now)}
        offered |= {word.partition("=")[0] for word in offered}
        yield from (f"{subject} lacks {word}" for word in words if word not in offered)
        if subject.endswith("()"):
            yield from (f"{subject} requires {word}" for word in now if "=" not in word and word not in words)


if __name__ == "__main__":
    merged = listed()
    with tempfile.TemporaryDirectory() as temporary:
        for subject, words in current(Path(temporary)).items():
            merged[subject] = list(dict.fromkeys([*merged.get(subject, []), *words]))
    LIST.write_text("".join(" ".join([name, "|", *merged[name]]) + "\n" for name in sorted(merged)), encoding="utf-8")
