"""The public `Worker`: collects subscriptions and runs them."""

from __future__ import annotations

import asyncio
import inspect
import logging
import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta, tzinfo
from typing import Any, Self, TypeVar, Unpack

from ..arguments import validation
from ..arguments.database_url import parse_database_url
from ..arguments.options import default_worker_id, reject_unknown_options
from ..arguments.schedules import Rule
from ..encoding.process_bound import ProcessBound
from ..errors import ConfigError, InvalidMessage, NotTakenOver, QueueMissing, RqfastError
from ..hooks import Event, Hooks, call_hooks, validate_hooks
from ..inbox.table import Inbox
from ..messages import Duration, Header
from ..sql.names import check_queue, queue_of
from ..texts.redaction import redact_options, redact_url
from ..transport.aio import AsyncTransport, PendingConnection
from ..transport.connect import TRANSPORT_OPTIONS, connect_async
from ..transport.types import WorkerOptions
from .backoff import Backoff
from .call.threads import run_on_loop
from .lifecycle.executor import lasting_executor
from .lifecycle.overlaps import refuse_overlap
from .lifecycle.running_worker import RunningWorker
from .lifecycle.schedules import Schedule, require_optional_payload, with_payload
from .lifecycle.signals import stop_on_signals
from .lifecycle.unnamed_services import DEFAULT_NAME, module_of
from .outcomes import Counts
from .settle.failures import is_task_cancelled
from .subscription import JobOptions, RetryDefaults, Subscription, SubscriptionOptions, name_of

log: logging.Logger = logging.getLogger("rqfast.worker")

F = TypeVar("F", bound=Callable[..., Any])

# These options belong to the queue, not to the connection.
QUEUE_OPTIONS = ("queue", "encode", "decode", "compress")

WORKER_OPTIONS = TRANSPORT_OPTIONS | {
    "name",
    "version",
    "concurrency",
    "visibility",
    "grace",
    "hooks",
    *RetryDefaults._fields,
}

# The queue of a worker that serves only tables. It holds no messages, only what the requests need.
TABLES_ONLY = "inbox"

# How long `run` waits for remaining tasks before it closes its loop, in seconds.
CANCEL_TIMEOUT = 0.3

# After how many seconds a worker logs that it is still connecting.
LOG_AFTER = 3.5


class Worker(ProcessBound):
    """Claims messages, passes them to handlers, and settles them.

    A worker connects when `run` or `serve` is called, not before.

    Args:
        url_or_transport: a URL as in `connect` (by default RQFAST_URL), or an open async transport. `serve` must be
            awaited on the transport's loop, and leaves the transport open.
        name: the name of the service, for logs and operators.
        version: the version of the service, for logs and operators.
        queue: the queue's name. By default, the unnamed queue. (A worker that serves only tables uses the queue
            "inbox" for its own data.)
        concurrency: how many messages of each subscription are handled at once.
        visibility: the length of a lease in seconds. The worker extends it while a handler runs. After a crash, the
            group waits until the lease ends.
        grace: how long handlers can take to end when the worker stops, in seconds.
        max_attempts: the default for its subscriptions and jobs. See `Subscription`, also for the next two.
        dead_letter: the default for those of them that have a `max_attempts`.
        backoff: the default for all of them.
        hooks: called for what happens to messages. (Messages published through an open transport are reported to that
            transport's own hooks.)
        **options: options of the transport, see `connect`.

    Example:
        >>> worker = Worker("http://localhost:4001")
        >>> @worker.subscriber(group="crm")
        ... async def sync(change: dict) -> None:
        ...     await push(change)
        >>> worker.run()
    """

    _in_child = "Import or create the worker in the child process, or use `rqfast work --processes`"

    def __init__(
        self,
        url_or_transport: str | os.PathLike[str] | AsyncTransport[Any] | None = None,
        *,
        name: str = DEFAULT_NAME,
        version: str | None = None,
        queue: str | None = None,
        concurrency: int = 10,
        visibility: Duration = 30.0,
        grace: Duration = 10.0,
        max_attempts: int | None = None,
        dead_letter: bool | str | Inbox | None = None,
        backoff: Backoff | None = None,
        hooks: Iterable[Hooks] = (),
        **options: Unpack[WorkerOptions],
    ) -> None:
        url_or_transport, options = redact_url(url_or_transport), redact_options(options)
        self._url_or_transport = url_or_transport
        is_open = isinstance(url_or_transport, AsyncTransport) and hasattr(url_or_transport, "_options")
        if not is_open and not isinstance(url_or_transport, str | os.PathLike | None):
            raise ConfigError(
                f"a worker needs a URL, a path or an async transport, got {type(url_or_transport).__name__}; for a "
                "sync transport, pass its URL"
            )
        if isinstance(url_or_transport, AsyncTransport) and (queue is not None or options):
            raise ConfigError("pass queue= and other options to the transport, not to the worker")
        shared = url_or_transport._options if isinstance(url_or_transport, AsyncTransport) else None
        lost, ack_soon, claim_ahead = (
            getattr(shared, name) if shared else options.get(name) for name in ("lost", "ack_soon", "claim_ahead")
        )
        if lost == "warn" or ack_soon:
            raise ConfigError(
                "a worker cannot use lost='warn' or ack_soon=True, because it must know which outcomes were refused"
            )
        if claim_ahead not in (None, 1):
            raise ConfigError("a worker cannot use claim_ahead=; subscribe with prefetch=, or run= for busy groups")
        reject_unknown_options("a worker", options, WORKER_OPTIONS)
        self.name: str = validation.option_name(name, "name")
        self.version = version
        self.concurrency: int = validation.option_count(concurrency, "concurrency")
        self.visibility: float = validation.option_seconds(visibility, "visibility")
        self.grace: float = validation.option_seconds(grace, "grace", positive=False)
        self._retry_defaults = RetryDefaults(max_attempts, dead_letter, backoff).checked()
        self.hooks: tuple[Hooks, ...] = validate_hooks(hooks)
        self.subscriptions: list[Subscription] = []
        self.schedules: list[Schedule] = []
        self._job_modules: dict[str, str] = {}
        self.startup_hooks: list[Callable[..., Any]] = []
        self.shutdown_hooks: list[Callable[..., Any]] = []
        prefix = options.pop("prefix", None)
        self._has_prefix = prefix is not None
        with self._explaining_prefix(ConfigError):
            self._options = {"queue": queue_of(queue, prefix)} | options
        self._run: RunningWorker | None = None
        self._starting = False
        self._stop_requested = False
        # The tasks that have called `stop` in this iteration of their loop, while the worker did not run.
        self._early_stops: list[asyncio.Task[Any] | None] = []
        self._connected = False
        self._connecting: asyncio.Task[AsyncTransport[Any]] | None = None
        self._closing: AsyncTransport[Any] | None = None
        self._lock = threading.Lock()

    @contextmanager
    def _explaining_prefix(self, kind: type[RqfastError]) -> Iterator[None]:
        """If the worker has `prefix=`, explain that option in errors of this kind."""
        try:
            yield
        except kind as error:
            if not self._has_prefix or isinstance(error, NotTakenOver):
                raise
            raise ConfigError(
                f"{error}. Worker(prefix=) opens an existing queue of harel. To serve the groups whose "
                "names begin with a text, use @worker.subscriber(prefix=) instead"
            ) from None

    # -- declaring ----------------------------------------------------------------------------------------

    def subscriber(self, source: Any = None, **options: Unpack[SubscriptionOptions]) -> Callable[[F], F]:
        """Declare a function as a handler. See `Subscription` for the arguments.

        The function itself is not changed. Its subscription is the last one in `worker.subscriptions`.

        Raises:
            ConfigError: the options cannot work, or another handler of this worker serves some of the same groups.
        """

        if inspect.isroutine(source):
            raise ConfigError("@worker.subscriber() needs its parentheses, even without arguments")
        reject_unknown_options("a subscription", options, SubscriptionOptions.__annotations__)

        def declare(handler: F) -> F:
            self.add(Subscription(source, handler, **options))
            return handler

        return declare

    def every(
        self,
        when: str | timedelta,
        *,
        tz: str | tzinfo | None = None,
        group: str | None = None,
        event: Any = None,
        catch_up: str = "last",
        name: str | None = None,
        **options: Unpack[JobOptions],
    ) -> Callable[[F], F]:
        """Call a function again and again, each time in one worker only.

        The worker stores the schedule in the queue when it starts. A handler without parameters is called without any.

        Args:
            when: a cron expression such as "0 2 * * *", or a timedelta. See `Transport.schedule`, also for `tz` and
                `catch_up`.
            group: the group of the runs. By default, the name. This handler also gets the other messages of that
                group, unless a subscription of the worker serves it.
            event: the payload of each run.
            name: the name of the schedule and of the subscription. By default, the handler's name.
            **options: see `Subscription`.

        Raises:
            ConfigError: the options cannot work.

        Example:
            >>> @worker.every("0 2 * * *", tz="Europe/Madrid")
            ... async def nightly_report() -> None:
            ...     await send(await report())
        """
        reject_unknown_options("a periodic job", options, {*JobOptions.__annotations__, "group", "name"})
        try:
            rule = Rule.of(when, tz, catch_up, self.name)
        except (TypeError, InvalidMessage) as error:
            raise ConfigError(str(error)) from None

        def declare(handler: F) -> F:
            called = name or name_of(handler)
            served = called if group is None else group
            job = Subscription(None, with_payload(handler), group=served, name=called, **options)
            if event is None:
                require_optional_payload(job)
            self._append(job, is_job=True)
            if options.get("min_priority"):
                log.warning(
                    "job %r does not claim its runs, because they have priority 0; remove min_priority=", called
                )
            self.schedules.append(Schedule(called, rule, served, event))
            if self.name == DEFAULT_NAME:
                self._job_modules[called] = module_of(handler)
            return handler

        return declare

    def add(self, subscription: Subscription) -> Subscription:
        """Add a subscription, and return it. If the worker has defaults for it, that is a copy with these defaults."""
        if not isinstance(subscription, Subscription):
            raise ConfigError(f"a worker needs a Subscription, got {type(subscription).__name__}")
        return self._append(subscription, is_job=False)

    def _append(self, subscription: Subscription, *, is_job: bool) -> Subscription:
        if any(one.name == subscription.name for one in self.subscriptions):
            raise ConfigError(f"there is already a subscription {subscription.name!r}; pass name= to one of them")
        if self._run is not None:
            raise RqfastError("subscriptions must be declared before the worker runs")
        if not is_job:
            refuse_overlap(subscription, self.subscriptions, self.schedules)
        subscription = subscription._for_worker(self._retry_defaults)
        self.subscriptions.append(subscription)
        return subscription

    def on_startup(self, hook: F) -> F:
        """Call `hook(db)` when the database is open, before the worker checks tables. `db` is a `Database`."""
        self.startup_hooks.append(hook)
        return hook

    def on_shutdown(self, hook: F) -> F:
        """Call `hook(db)` when all handlers have ended. `db` is a `Database`."""
        self.shutdown_hooks.append(hook)
        return hook

    @property
    def options(self) -> dict[str, Any]:
        """The options of the transport, including the queue."""
        return dict(self._options)

    @property
    def queue_options(self) -> dict[str, Any]:
        """The options of the queue: its name, `encode`, `decode` and `compress`."""
        if isinstance(self._url_or_transport, AsyncTransport):
            return {name: getattr(self._url_or_transport._options, name) for name in QUEUE_OPTIONS}
        options = {name: value for name, value in self._options.items() if name in QUEUE_OPTIONS}
        if options["queue"] is None and self._serves_only_tables():
            # The unnamed queue has tables with plain names, which the user's database may already have.
            options["queue"] = TABLES_ONLY
        return options

    def _serves_only_tables(self) -> bool:
        return all(one.inbox is not None for one in self.subscriptions)

    @property
    def worker_id(self) -> str:
        """The name that operators see as the holder of a message: `NAME@HOST-RANDOM-PID`."""
        return default_worker_id(f"{self.name}@")

    def use(
        self,
        url: str | os.PathLike[str] | None = None,
        *,
        queue: str | None = None,
        create: bool | None = None,
    ) -> None:
        """Set the database and the queue of a worker that was declared without them.

        `create` says whether to create a missing queue, if the worker does not say so itself. The queue of a worker
        that serves only tables is always created.

        Raises:
            ConfigError: the worker was declared with another database or queue.
        """
        url = redact_url(url)
        for what, given, own in (("url", url, self._url_or_transport), ("queue", queue, self._options["queue"])):
            if given is not None and own is not None and given != own:
                raise ConfigError(f"worker {self.name!r} already has a {what}; remove one of the two")
        if url is not None:
            self._url_or_transport = url
        if queue is not None:
            self._options["queue"] = check_queue(queue)
        if create is not None and not (self._options["queue"] is None and self._serves_only_tables()):
            self._options.setdefault("create", create)

    # -- running ------------------------------------------------------------------------------------------

    def run(self, *, burst: bool = False) -> Counts:
        """Run until SIGTERM, SIGINT, SIGHUP or `stop()`. A second signal stops at once, unless it is SIGHUP.

        Args:
            burst: also end when no message of the subscriptions is ready or running in this worker. It does not wait
                for messages that are due later.

        Returns:
            What the worker did.

        Raises:
            ConfigError, SchemaError, Unavailable: the worker could not start.
        """
        self._require_subscriptions()
        if _is_loop_running():
            raise ConfigError("run() cannot be called while an event loop is running; use `await worker.serve()`")
        loop = asyncio.new_event_loop()
        try:
            asyncio.set_event_loop(loop)
            with stop_on_signals(loop, self._on_signal), lasting_executor(loop):
                # A subclass may have a `serve` without arguments.
                return loop.run_until_complete(self.serve(burst=burst) if burst else self.serve())
        finally:
            _cancel_remaining_tasks(loop)
            asyncio.set_event_loop(None)
            loop.close()

    def _on_signal(self) -> None:
        log.info("worker %r is stopping, waiting up to %g s for handlers", self.name, self.grace)
        self.stop()

    def _on_start(self) -> None:
        """Do nothing. `rqfast work` replaces this method, which is called before the first claim."""

    def _require_subscriptions(self) -> None:
        if not self.subscriptions:
            raise ConfigError(f"worker {self.name!r} has no subscription; declare one with @worker.subscriber(...)")

    async def serve(self, *, burst: bool = False) -> Counts:
        """Run on the current event loop until `stop()`. If the task is cancelled, the worker stops first.

        This does not handle signals.

        Args:
            burst: see `run`.

        Returns:
            What the worker did.
        """
        self._require_subscriptions()
        validation.boolean(burst, "burst")
        with self._lock:
            self._require_stopped()
            self._starting, self._connected = True, False
            self._stop_requested = any(task is not asyncio.current_task() for task in self._early_stops)
        try:
            if isinstance(self._url_or_transport, AsyncTransport):
                return await self._serve_on(self._url_or_transport, burst)
            transport = await self._connect(self._url_or_transport)
            if transport is None:
                return Counts()
            async with transport:
                return await self._serve_on(transport, burst)
        finally:
            with self._lock:
                self._starting, self._closing = False, None

    def _require_stopped(self) -> None:
        if self._run is not None or self._starting:
            raise RqfastError(f"worker {self.name!r} is already running")

    async def _connect(self, url: str | os.PathLike[str] | None) -> AsyncTransport[Any] | None:
        """Open a transport. Return None if the worker is stopped meanwhile."""
        url = parse_database_url(url).url
        options = self._options | self.queue_options
        if options["queue"] is None:
            del options["queue"]  # Nobody has chosen the default queue, so connect_async may warn about RQFAST_QUEUE.
        with self._explaining_prefix(QueueMissing):
            if self._has_prefix and options.get("create", True):
                # Somebody who meant a prefix of groups would serve a new, empty queue. So only take over harel's.
                with suppress(NotTakenOver):
                    return await self._open(url, options | {"create": False})
            return await self._open(url, options)

    async def _open(self, url: str, options: dict[str, Any]) -> AsyncTransport[Any] | None:
        connection = connect_async(url, hooks=self.hooks, **options)
        connecting: asyncio.Task[AsyncTransport[Any]] = asyncio.ensure_future(connection)
        slow_log = asyncio.ensure_future(_log_if_slow(self.name, connection))
        with self._lock:
            self._connecting = connecting
            if self._stop_requested:
                connecting.cancel()
        try:
            return await connecting
        except asyncio.CancelledError:
            if self._stop_requested and not is_task_cancelled():
                return None
            raise
        finally:
            slow_log.cancel()
            with self._lock:
                self._connecting = None

    def attach(self, run: RunningWorker) -> None:
        """Let the methods of this worker act on a run that `rqfast.testing` created.

        Raises:
            RqfastError: the worker is already running.
        """
        with self._lock:
            self._require_stopped()
            self._run = run

    def detach(self, run: RunningWorker) -> None:
        """Undo `attach`."""
        with self._lock:
            if self._run is run:
                self._run = None

    async def _serve_on(self, transport: AsyncTransport[Any], burst: bool) -> Counts:
        run = RunningWorker(self, transport, burst=burst)
        with self._lock:
            self._run, self._connected = run, True
            if self._stop_requested:
                run.stop()
        running = asyncio.ensure_future(run.run())
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            run.stop()
            while not running.done():
                try:
                    await asyncio.wait((running,))
                except asyncio.CancelledError:
                    run.stop()
            if running.cancelled() and not is_task_cancelled():
                # Raise an error instead of `CancelledError`. A TaskGroup ignores a cancelled task, so the program would
                # run on without its worker (CPython 3.11, Lib/asyncio/taskgroups.py, `_on_task_done`).
                raise RqfastError(f"worker {self.name!r} stopped because other code cancelled its task") from None
            if not running.cancelled() and running.exception() is not None:
                log.error("worker %r failed while it was stopping: %s", self.name, running.exception())
            raise
        finally:
            with self._lock:
                self._run = None
                if transport is not self._url_or_transport:
                    self._closing = transport
                    transport.worker_api.close_within(run.time_to_close)

    def stop(self) -> None:
        """Stop claiming, let handlers end within `grace`, and return the other messages to their groups.

        Any thread may call this, and it does not wait. A second call stops at once. It has no effect if the worker does
        not run. But it does stop a task with `serve()` that was just created on the caller's loop.
        """
        with self._lock:
            run = self._run
            if run is None:
                self._stop_requested = self._starting
                if not self._starting and _is_loop_running():
                    # Remember this stop only for the `serve()` tasks that were created before it. The loop runs
                    # callbacks in order (CPython 3.11, Lib/asyncio/base_events.py, `call_soon`). So those tasks begin
                    # before the `pop`, and later ones begin after it.
                    self._early_stops.append(asyncio.current_task())
                    asyncio.get_running_loop().call_soon(self._early_stops.pop, 0)
                if self._connecting is not None:
                    self._connecting.get_loop().call_soon_threadsafe(self._connecting.cancel)
                if self._closing is not None:
                    self._closing.worker_api.close_within(CANCEL_TIMEOUT)
                return
        run.start_nothing()
        try:
            run.loop.call_soon_threadsafe(run.stop)
        except RuntimeError:
            log.debug("worker %r has already stopped", self.name)

    @property
    def counts(self) -> Counts:
        """What the worker has done since it started. All zeros if it is not running."""
        run = self._run
        return Counts() if run is None else run.counts

    @property
    def connected(self) -> bool:
        """Whether the current or last run has opened its database."""
        return self._connected

    async def started(self) -> None:
        """Wait until the worker claims messages."""
        while (run := self._run) is None:  # noqa: ASYNC110 - another task or thread calls `serve`
            await asyncio.sleep(0.005)
        await run.ready.wait()

    # -- calls during a run -------------------------------------------------------------------------------

    def _require_run(self, method: str) -> RunningWorker:
        if self._run is None:
            raise RqfastError(f"worker.{method} needs a running worker; otherwise, use a transport")
        return self._run

    @property
    def transport(self) -> AsyncTransport[Any]:
        """The open queue of a running worker. Use it on the worker's event loop, and do not close it.

        Raises:
            RqfastError: the worker is not running.
        """
        return self._require_run("transport").transport

    def publish(
        self,
        to: Any,
        event: Any,
        *,
        priority: int | None = None,
        delay: Duration | None = None,
        headers: Mapping[str, Header] | None = None,
        **options: Any,
    ) -> Any:
        """Publish through a running worker. An async handler must await this. A plain one waits for the result.

        Args:
            to: a group of the queue (str), or a group of an `Inbox`.
            event: the payload.
            priority: the priority of the group, or of the row in a table.
            delay: seconds until the message is due.
            headers: the message's headers.
            **options: more options of the queue, such as `rank`, `dedup_id` and `key`. See `Transport.publish`.

        Returns:
            The message's seq (int). None for a table.
        """
        run = self._require_run("publish")

        async def publish() -> int | None:
            start = run.loop.time()
            seq: int | None = None
            if isinstance(to, str):
                seq = await run.transport.publish(
                    to, event, priority or 0, delay=0 if delay is None else delay, headers=headers, **options
                )
            else:
                await run.transport.publish_to(
                    to, event, priority=priority, retry_after=delay, headers=headers, **options
                )
            if run.hooks.published and run.transport._hooks is None:
                # The transport was passed open and has no hooks of its own.
                call_hooks(run.hooks.published, "published", Event("", str(to), seq, 0, run.loop.time() - start))
            return seq

        return run_on_loop(run.loop, publish())

    def pause(self, subscription: str | None = None, *, group: str | None = None) -> Any:
        """Pause a subscription in all workers that have one of this name, until `resume`.

        This takes effect at once in this process, and within a second in others. Messages in work are not affected.
        An async handler must await this. A plain one waits for the result.

        Args:
            subscription: the subscription's name.
            group: pause a group of the queue instead, for everyone who claims. Without any argument, the whole queue
                is paused.
        """
        return self._pause_or_resume("pause", subscription, group)

    def resume(self, subscription: str | None = None, *, group: str | None = None) -> Any:
        """End a pause. See `pause` for the arguments."""
        return self._pause_or_resume("resume", subscription, group)

    def _pause_or_resume(self, method: str, subscription: str | None, group: str | None) -> Any:
        run = self._require_run(method)
        if subscription is not None and group is not None:
            raise ConfigError(f"{method}() takes either a subscription or a group=, not both")
        names = [one.name for one in self.subscriptions]
        if subscription is not None and subscription not in names:
            # Only warn, because another worker may have this subscription. But the name may also be a typing error.
            log.warning(
                "%s(%r) affects only other workers, because this one has no such subscription (it has %s)",
                method, subscription, ", ".join(names),
            )  # fmt: skip

        async def call() -> None:
            if subscription is None:
                await getattr(run.transport, method)(group)
            else:
                await run.pauses.change(method, subscription)

        return run_on_loop(run.loop, call())

    def __copy__(self) -> Self:
        twin = object.__new__(type(self))
        vars(twin).update(vars(self))
        return twin

    def __repr__(self) -> str:
        return f"<Worker {self.name!r}, {len(self.subscriptions)} subscriptions>"


async def _log_if_slow(worker: str, connection: PendingConnection[AsyncTransport[Any]]) -> None:
    """Log after a while what a starting worker is waiting for. Cancel this when the connection is open."""
    await asyncio.sleep(LOG_AFTER)
    transport = connection.begun
    if transport is not None:
        log.warning("worker %r is waiting for %s", worker, transport.worker_api.opening_status)


def _is_loop_running() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


def _cancel_remaining_tasks(loop: asyncio.AbstractEventLoop) -> None:
    """Cancel the tasks of a loop that is about to close, and give them a moment to end."""
    tasks = asyncio.all_tasks(loop)
    for task in tasks:
        task.cancel()
    if tasks:
        loop.run_until_complete(asyncio.wait(tasks, timeout=CANCEL_TIMEOUT))
    loop.run_until_complete(loop.shutdown_asyncgens())
