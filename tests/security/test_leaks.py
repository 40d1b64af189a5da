"""Passwords, tokens and payloads do not appear in logs, reprs, tracebacks, reports or command output."""

from __future__ import annotations

import asyncio
import base64
import gc
import io
import logging
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import pytest

import rqfast
from rqfast.cli.app import run
from rqfast.cli.common.console import redact_url
from rqfast.cli.soak import introduction
from rqfast.hooks import Event
from rqfast.observe.prometheus import QueueCollector
from rqfast.soak.checker import CheckResult
from rqfast.soak.clients import Job
from rqfast.soak.coverage import Coverage, measure_rates
from rqfast.soak.plan import Plan
from rqfast.soak.report import page, summary
from rqfast.soak.run import Result
from rqfast.soak.timelines import QueueHistory
from tests.security.strangers import Stranger, refuses
from tests.support.devserver import DevServer
from tests.support.ports import NOWHERE
from tests.support.proxy import Proxy, is_write

PASSWORD = "pa55-w0rd/with@all:of%it"
PAYLOAD, HEADER, PARAMETER = "p4yl0ad-5ecret", "h3ader-5ecret", "p4rameter-5ecret"
EVENT = {"card": PAYLOAD}
USER = f"user:{quote(PASSWORD, safe='')}@"
SECRETS = {
    "password": PASSWORD,
    "a part of the password": "pa55",
    "password in a URL": quote(PASSWORD, safe=""),
    "Authorization": base64.b64encode(f"user:{PASSWORD}".encode()).decode()[8:-4],
    "payload": PAYLOAD,
    "header": HEADER,
    "parameter": PARAMETER,
}
AWAY = NOWHERE.replace("//", f"//{USER}")
SHORT: dict[str, Any] = {"connect_retries": 1, "retry_delay": 0.2}


def check(text: str, *more: str) -> None:
    """Check that a text contains no secret and none of `more`."""
    found = [name for name, secret in SECRETS.items() if secret in text]
    found += [secret for secret in more if secret in text]
    assert found == [], text[:2000]


def told(error: BaseException) -> str:
    """Return everything that an error shows: its chain, and the text of its attributes."""
    texts = ["".join(traceback.format_exception(error))]
    seen: BaseException | None = error
    while seen is not None:
        texts += [repr(seen), repr(seen.args), *getattr(seen, "__notes__", ())]
        if isinstance(seen, rqfast.RqfastError):
            texts.append(repr(vars(seen)))
        seen = seen.__cause__ or seen.__context__
    return "\n".join(texts)


def raised(step: Callable[[], object]) -> BaseException:
    with pytest.raises(Exception, match=r".") as caught:
        step()
    return caught.value


# -- errors and tracebacks -------------------------------------------------------------------------------


@pytest.mark.steady_clock
@pytest.mark.parametrize(
    ("kind", "given"),
    [(kind, given) for kind in ("connect", "connect_async", "Worker") for given in ("url", "auth", "RQFAST_URL")]
    + [(kind, given) for kind in ("RqliteTransport", "AsyncRqliteTransport", "from_url") for given in ("url", "auth")],
)
@pytest.mark.parametrize("fault", ["refused", "away"])
def test_a_traceback_with_local_variables_shows_no_password(
    given: str, kind: str, fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Error trackers record the local variables of all frames."""
    with Stranger(refuses) as node:
        plain = node.url if fault == "refused" else NOWHERE
        with_password = plain.replace("//", f"//{USER}")
        monkeypatch.setenv("RQFAST_URL", with_password)
        args = {"url": (with_password,), "auth": (plain,), "RQFAST_URL": ()}[given]
        options: dict[str, Any] = {"auth": ("user", PASSWORD)} if given == "auth" else {}
        options |= {"timeout": 0.5} if kind.endswith("Transport") else SHORT

        async def use(make: Any) -> None:
            async with make(*args, **options):
                pass

        makers: dict[str, Callable[[], object]] = {
            "connect": lambda: rqfast.connect(*args, **options),
            "connect_async": lambda: asyncio.run(use(rqfast.connect_async)),
            "RqliteTransport": lambda: rqfast.RqliteTransport(*args, **options),
            "AsyncRqliteTransport": lambda: asyncio.run(use(rqfast.AsyncRqliteTransport)),
            "from_url": lambda: rqfast.RqliteTransport.from_url(*args, **options),
            "Worker": lambda: asyncio.run(use_worker(*args, **options)),
        }
        error = raised(makers[kind])
    assert isinstance(error, rqfast.ConfigError if fault == "refused" else rqfast.Unavailable)
    check(told(error))
    assert check_locals(error) >= 3 or kind.endswith("Transport")


def check_locals(error: BaseException) -> int:
    """Check the local variables in all frames but the tests' own, as error trackers send them.

    Returns the number of frames in rqfast.
    """
    ours = 0
    seen: BaseException | None = error
    while seen is not None:
        for frame, line in traceback.walk_tb(seen.__traceback__):
            path = frame.f_code.co_filename.replace("\\", "/")
            if "/tests/" not in path:
                check("\n".join(f"{path}:{line} {name} = {shown(value)}" for name, value in frame.f_locals.items()))
                ours += "/rqfast/" in path
        seen = seen.__cause__ or seen.__context__
    return ours


def shown(value: object) -> str:
    try:
        return repr(value)
    except Exception as error:  # the object is not complete yet
        return repr(error)


def refused_arguments() -> Iterator[tuple[Any, dict[str, Any]]]:
    """Yield invalid arguments, with a password in the URL or in `auth=`."""
    wrong = {"timeout": -1, "ssl": "no", "discover": "no", "max_batch": 0, "no_such_option": 1}
    for name, value in wrong.items():
        yield AWAY, {name: value}
        yield NOWHERE, {"auth": ("user", PASSWORD), name: value}
    for auth in (["user", PASSWORD], ("user", PASSWORD.encode()), PASSWORD, {"user": PASSWORD}, ("user", PASSWORD, "")):
        yield NOWHERE, {"auth": auth}
    for url in ("http://user:pa55", f"user:{PASSWORD}@h", f"http://user:{PASSWORD}@h/path"):
        yield url, {}
    for other in ([AWAY], AWAY.encode(), urlsplit(AWAY)):
        yield other, {}


async def use_worker(url: str | None = None, **options: Any) -> None:
    worker = rqfast.Worker(url, **options)
    worker.subscriber()(print)
    await worker.serve()


@pytest.mark.parametrize(
    "make",
    [
        rqfast.connect,
        lambda url, **options: asyncio.run(opened(rqfast.connect_async(url, **options))),
        rqfast.RqliteTransport,
        rqfast.AsyncRqliteTransport,
        lambda url, **options: asyncio.run(use_worker(url, **options)),
        lambda url, **options: QueueCollector(url, registry=None, **options)._readers[0].start().result(),
    ],
    ids=["connect", "connect_async", "RqliteTransport", "AsyncRqliteTransport", "Worker", "QueueCollector"],
)
def test_an_argument_that_is_refused_shows_no_password(make: Callable[..., object]) -> None:
    for url, options in refused_arguments():
        error = raised(lambda url=url, options=options: make(url, **options))  # type: ignore[misc]
        assert isinstance(error, rqfast.ConfigError), repr(error)
        check(told(error))
        assert check_locals(error) >= 1


@pytest.mark.parametrize("make", [rqfast.SqliteTransport, rqfast.SqliteTransport.from_url, rqfast.AsyncSqliteTransport])
def test_nor_does_the_url_of_a_server_that_is_taken_for_a_file(make: Callable[..., object]) -> None:
    for url in (AWAY, f"user:{PASSWORD}@h"):
        error = raised(lambda url=url: make(url))  # type: ignore[misc]
        check(told(error))
        assert check_locals(error) >= 1


async def opened(opening: Any) -> None:
    await opening


def failing_calls(queue: rqfast.Transport[Any]) -> Iterator[BaseException]:
    """Yield errors of all kinds of calls whose arguments are secrets."""
    own = [["INSERT INTO no_such_table VALUES(?)", PARAMETER]]
    queue.publish("g", EVENT, headers={"h": HEADER})
    lease = queue.claim()
    assert lease is not None
    yield raised(lambda: queue.publish("h", EVENT, with_statements=own))
    yield raised(lambda: queue.ack(lease, publish=[("h", EVENT)], with_statements=own))
    yield raised(lambda: queue.publish("h", EVENT, with_statements=[["SELECT ?", PARAMETER, PARAMETER]]))
    yield raised(lambda: queue.publish("h", EVENT, with_statements=[["SELECT datetime(?)", "now"]]))
    yield raised(lambda: queue.publish("h", EVENT, with_statements=[[f"SELECT '{PARAMETER}'; SELECT 1"]]))
    yield raised(lambda: queue.publish("", EVENT))
    yield raised(lambda: queue.publish("h", PAYLOAD.encode()))
    yield raised(lambda: queue.publish("h", EVENT, headers={"h": [HEADER]}))  # type: ignore[dict-item]
    yield raised(lambda: queue.publish("h", EVENT, headers={"h": HEADER * 9000}))
    yield raised(lambda: queue.publish("h", {"x": object(), "y": PAYLOAD}))
    yield raised(lambda: queue.publish("h", EVENT, delay=-1))
    yield raised(lambda: queue.publish_many([("h", EVENT), ("", EVENT)]))
    yield raised(lambda: queue.publish_many([("h", EVENT), ("h", EVENT, 9)], atomic=True))
    yield raised(lambda: queue.publish_many([rqfast.Message("h", EVENT, headers={"h": HEADER}, rank=1 << 70)]))
    queue.release("g")
    yield raised(lambda: queue.ack(lease))
    yield raised(lambda: queue.extend(lease, 5))
    yield raised(lambda: queue.dead_letter(lease, "why"))


@pytest.mark.parametrize("engine", ["sqlite", "dev server"])
def test_errors_of_calls_tell_no_payload(engine: str, tmp_path: Path, dev_server: DevServer) -> None:
    url = str(tmp_path / "q.db") if engine == "sqlite" else dev_server.url.replace("//", f"//{USER}")
    with rqfast.connect(url, queue="errors") as queue:
        for error in failing_calls(queue):
            assert isinstance(error, rqfast.RqfastError | TypeError), repr(error)
            check(told(error))
    check(told(raised(lambda: queue.publish("g", EVENT))))


# -- reprs -----------------------------------------------------------------------------------------------


def public_objects(url: str) -> Iterator[object]:
    """Yield one object of each public type."""
    with rqfast.connect(url, auth=("user", PASSWORD)) as queue:
        yield queue
        queue.publish("g", EVENT, headers={"h": HEADER})
        queue.publish("dead", EVENT, headers={"h": HEADER})
        future = queue.publish_soon("soon", EVENT, headers={"h": HEADER})
        yield future
        queue.flush()
        yield future
        leases = queue.claim_many("w", 60, 10)
        yield leases
        for lease in leases:
            assert lease.event == EVENT and lease.token
            yield from (lease, [lease], f"{lease}", lease.token in repr(lease) and PAYLOAD)
        queue.dead_letter(next(lease for lease in leases if lease.group_id == "dead"), "why")
        yield from (queue.stats(), queue.groups(), queue.peek("g"), queue.dead_letters())
        queue.drop_dead_letters([letter.seq for letter in queue.dead_letters()])
        for lease in leases:
            if lease.group_id != "dead":
                queue.ack(lease)
    message = rqfast.Message("g", EVENT, headers={"h": HEADER})
    yield from (message, [message], rqfast.Ack(publish=[message], with_statements=[["SELECT ?", PARAMETER]]))
    yield rqfast.Dead("why", with_statements=[["SELECT ?", PARAMETER]])
    yield Event("s", "g", 1, 1, headers={"h": HEADER})
    worker = rqfast.Worker(url.replace("//", f"//{USER}"), auth=("user", PASSWORD))

    @worker.subscriber(group="g")
    def handle(event: dict[str, str], ctx: rqfast.Context) -> None:
        seen.extend((repr(ctx), str(ctx), repr(ctx.log)))
        worker.stop()

    seen: list[str] = []
    with rqfast.connect(url) as queue:
        queue.publish("g", EVENT, headers={"h": HEADER})
    worker.run()
    yield from (worker, worker.subscriptions, seen, len(seen) == 3 or PAYLOAD)
    yield from (rqfast.AsyncRqliteTransport(AWAY), rqfast.connect_async(AWAY))
    yield Plan(AWAY, "q", Path("x"))
    yield Job(Plan(AWAY, "q", Path("x")), "w")


@pytest.mark.slow
def test_no_object_prints_a_secret(dev_server: DevServer) -> None:
    for one in public_objects(dev_server.url):
        check(f"{one!r}\n{one!s}")


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        (f"http://user:{PASSWORD}@h:1,i:2", "http://h:1,i:2"),
        (f"rqlites://{USER}h:1", "rqlites://h:1"),
        (f"HTTPS://u:{PASSWORD}@[::1]:1", "HTTPS://[::1]:1"),
        ("http://h:1", "http://h:1"),
        ("sqlite:////home/a@b/q.db", "sqlite:////home/a@b/q.db"),
        ("a//b@c/q.db", "a//b@c/q.db"),
    ],
)
def test_commands_show_a_url_without_its_password(url: str, shown: str) -> None:
    assert redact_url(url) == shown


# -- logs ------------------------------------------------------------------------------------------------


class Everything(logging.Handler):
    """Keeps the records of all loggers as text, with tracebacks."""

    def __init__(self) -> None:
        super().__init__(logging.DEBUG)
        self.lines: list[str] = []
        self._format = logging.Formatter("%(name)s %(levelname)s %(message)s")

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(f"{self._format.format(record)}\n{record.args!r}")


@pytest.fixture
def everything() -> Iterator[Everything]:
    root = logging.getLogger()
    kept, level = Everything(), root.level
    root.addHandler(kept)
    root.setLevel(logging.DEBUG)
    try:
        yield kept
    finally:
        root.removeHandler(kept)
        root.setLevel(level)


FAULTS: tuple[Callable[[Proxy], object], ...] = (
    lambda proxy: proxy.cut_after(is_write, skip=5, count=3),
    lambda proxy: proxy.cut_before(is_write, skip=9, count=3),
    lambda proxy: proxy.cut_half(is_write, skip=13, count=3),
    lambda proxy: proxy.answer(500, b"leader not found", is_write, skip=17, count=2),
    lambda proxy: proxy.answer(503, b"what is this", is_write, skip=21, count=2, delivered=True),
    lambda proxy: proxy.answer(200, b"{garbage", is_write, skip=25, count=2, delivered=True),
)


@pytest.mark.slow
def test_a_busy_queue_with_faults_logs_no_secret(everything: Everything, dev_server: DevServer) -> None:
    with ExitStack() as stack:
        proxy = stack.enter_context(Proxy(dev_server.host, dev_server.port))
        url = proxy.url.replace("//", f"//{USER}")
        tokens: set[str] = set()

        async def drive() -> None:
            asyncio.get_running_loop().set_debug(True)
            async with rqfast.connect_async(url, queue="busy", lost="warn", timeout=20, discover=False) as queue:
                for fault in FAULTS:
                    fault(proxy)
                for start in range(0, 60, 10):
                    sent = [queue.publish(f"g{n}", EVENT, headers={"h": HEADER}) for n in range(start, start + 10)]
                    await asyncio.gather(*sent, return_exceptions=True)
                    lease = await queue.claim(visibility=0.05)
                    while lease is not None:
                        tokens.add(lease.token)
                        await queue.ack(lease, publish=[("next", EVENT)] if lease.seq % 3 == 0 else ())
                        lease = await queue.claim(visibility=0.05 if lease.seq % 2 else 60)
                stale = rqfast.Lease(1 << 40, "g", EVENT, "~w:never")
                await queue.ack(stale)

        asyncio.run(drive(), debug=True)
        assert len(tokens) > 50 and len(proxy.seen(lambda exchange: exchange.fault.value != "pass")) >= 10
    lines = "\n".join(everything.lines)
    assert "rqfast" in lines and len(everything.lines) >= 3
    check(lines, *tokens)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_worker_whose_outcomes_are_not_told_logs_no_secret(everything: Everything, dev_server: DevServer) -> None:
    with Proxy(dev_server.host, dev_server.port) as proxy:
        worker = rqfast.Worker(proxy.url.replace("//", f"//{USER}"), queue="untold", timeout=0.4, discover=False)
        seen: list[int] = []
        tokens: set[str] = set()

        @worker.subscriber(dead_letter=True, max_attempts=9, backoff=0.01)
        async def handle(event: dict[str, str], ctx: rqfast.Context) -> rqfast.Outcome:
            seen.append(ctx.attempt)
            tokens.add(ctx._delivery.message.token)
            if len(seen) == 1:
                raise RuntimeError("a text of the user's own")
            if len(seen) == 2:
                proxy.answer(503, b"leader not found", is_write, count=12)
                return rqfast.Ack(publish=[("next", EVENT)], with_statements=[["SELECT ?", PARAMETER]])
            worker.stop()
            return rqfast.Dead("why")

        with rqfast.connect(dev_server.url, queue="untold") as queue:
            queue.publish("g", EVENT, headers={"h": HEADER})
            worker.run()
    lines = "\n".join(everything.lines)
    assert "could not save the outcome" in lines and "of message 1 of 'g'" in lines
    check(lines, *tokens)


def test_what_was_never_waited_for_logs_no_secret(everything: Everything, dev_server: DevServer) -> None:
    """asyncio logs futures that fail and are never awaited."""

    async def drive() -> None:
        async with rqfast.connect_async(dev_server.url, queue="thrown") as queue:
            queue.publish("g", EVENT, with_statements=[["INSERT INTO no_such_table VALUES(?)", PARAMETER]])
            queue.publish_soon("g", EVENT, headers={"h": HEADER})
            await queue.flush()
        del queue
        gc.collect()

    asyncio.run(drive(), debug=True)
    check("\n".join(everything.lines))


# -- commands and reports --------------------------------------------------------------------------------


@pytest.fixture
def command(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Run a command that fails. Return its output."""

    def command(*arguments: str, stdin: str = "") -> str:
        monkeypatch.setattr(sys, "argv", ["rqfast", *arguments])
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        assert run() != 0
        said = capsys.readouterr()
        return said.out + said.err

    return command


@pytest.mark.parametrize(
    "arguments",
    [
        ("stats", "--url", AWAY + "/path"),
        ("publish", "g", PAYLOAD, "--url", AWAY),
        ("soak", "--url", AWAY + "/:memory:"),
        ("demo", "--url", f"user:{PASSWORD}@h"),
    ],
    ids=["stats", "publish", "soak", "demo"],
)
def test_a_line_of_a_command_that_failed_has_no_secret(arguments: tuple[str, ...], command: Callable[..., str]) -> None:
    check(command(*arguments))


def test_a_line_of_the_standard_input_is_named_by_its_number(
    dev_server: DevServer, command: Callable[..., str]
) -> None:
    text = f'{{"group_id": "g", "event": "{PAYLOAD}"}}\n{{"group_id": "", "event": "{PAYLOAD}"}}\n'
    url = dev_server.url.replace("//", f"//{USER}")
    said = command("publish", "--url", url, "--queue", "lines", "--create", stdin=text)
    assert "line 2" in said
    check(said)
    check(command("publish", "--url", url, "--queue", "lines", "--create", stdin=f'{{"event": "{PAYLOAD}"\n'))


def test_the_report_of_a_soak_has_no_password() -> None:
    plan = Plan(AWAY, "q", Path("x"))
    rates = measure_rates(QueueHistory([]))
    result = Result(plan, CheckResult(), Coverage(), rates, [], [], [], [f"w1: {plan!r}"], 1.0)
    check(page(result, ["little"]) + introduction(plan) + repr(summary(result)))
