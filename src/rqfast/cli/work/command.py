"""`rqfast work`: run a worker in one or more processes."""

import logging
import os
import sys
from collections.abc import Awaitable, Callable
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ...arguments.database_url import QUEUE_VARIABLE, URL_VARIABLE, parse_database_url
from ...arguments.options import process_mark
from ...backends.hub.address import HUB_VARIABLE
from ...errors import ConfigError, QueueMissing
from ...texts.text import describe_exception
from ...transport.connect import connect
from ...transport.user_sql import Database
from ...worker.outcomes import Counts
from ...worker.worker import Worker
from ..common.console import json_line, print_error, print_text
from ..common.database import ADVICE_OR_CREATE, only_queue
from ..common.exit_codes import FAILED, InvalidUsage
from ..common.loading import load_object
from ..common.log import Level, log_to_stderr
from ..common.metrics import MetricsPort, serve_metrics
from ..common.options import Create, Json
from ..common.supervised import Parent
from .default_log import DefaultLog
from .groups import all_groups
from .hub_process import hub_for_processes
from .outages import StartRetries
from .supervisor import FINISHED, SourceWatcher, Supervisor

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

log = logging.getLogger("rqfast.work")

MAX_PROCESSES = 256


def work(
    context: typer.Context,
    target: Annotated[
        str, typer.Argument(metavar="MODULE:WORKER", help="A Worker in a Python module, such as shop.jobs:worker.")
    ],
    url: Annotated[
        str | None, typer.Option("--url", "-u", help="Database, if the worker does not set one.", metavar="URL")
    ] = None,
    queue: Annotated[
        str | None, typer.Option("--queue", "-q", help="Queue, if the worker does not set one.", metavar="NAME")
    ] = None,
    create: Create = False,
    processes: Annotated[int, typer.Option(min=1, max=MAX_PROCESSES, help="Number of processes.")] = 1,
    reload: Annotated[
        bool, typer.Option("--reload", help="Restart when a Python file changes. For development.")
    ] = False,
    burst: Annotated[
        bool, typer.Option("--burst", help="Exit when no message is ready or running. Later ones stay in the queue.")
    ] = False,
    metrics_port: MetricsPort = None,
    log_level: Annotated[Level, typer.Option(help="Lowest level that is logged.")] = "info",
    json: Json = False,
    supervised: Annotated[bool, typer.Option("--supervised", hidden=True)] = False,
    release_leases_of: Annotated[str | None, typer.Option(hidden=True, help="Id of a worker that died.")] = None,
) -> None:
    """Run a worker until it gets SIGTERM, SIGHUP or Ctrl-C.

    Running handlers can then finish within the worker's grace period. A second SIGTERM or Ctrl-C stops them at once.

    With --processes, a process that dies is restarted, and other processes get its messages at once. The delay grows if
    it keeps dying. If every process fails to start three times in a row, the command exits. Rows of an Inbox wait
    until their leases end.

    While the database is down, the command waits, also at its start. Only with --burst does it give up. If the
    outage makes your module or a start-up hook fail, a single process exits with 3, so that a supervisor restarts it.

    The log goes to stderr, unless the module sets up logging itself.
    """
    has_level = getattr(context.get_parameter_source("log_level"), "name", "") == "COMMANDLINE"
    if burst and reload:
        raise InvalidUsage("pass either --burst or --reload, not both; --reload waits for changes forever")
    if processes > 1 or reload:
        log_to_stderr(log_level)
        arguments = [target, *(["--url", url] if url else []), *([] if queue is None else ["--queue", queue])]
        arguments += [*(["--create"] if create else []), *(["--debug"] if "--debug" in sys.argv else [])]
        arguments += [*(["--json"] if json else []), *(["--burst"] if burst else [])]
        arguments += ["--log-level", log_level] if has_level else []
        supervisor = Supervisor(arguments, processes, SourceWatcher() if reload else None, metrics_port is not None)
        if metrics_port is not None:
            serve_metrics(metrics_port, lambda: _registry_of_processes(supervisor))
        with hub_for_processes(url or os.environ.get(URL_VARIABLE), processes, log_level) as hub:
            raise typer.Exit(supervisor.run(hub))
    parent = Parent() if supervised else None
    default_log = context.with_resource(DefaultLog(log_level, has_level))
    retries = StartRetries(not burst and release_leases_of is None, supervised)
    if (worker := retries.run(partial(load, target))) is None:
        return
    default_log.after_import()
    if queue is None and worker.options["queue"] is None:
        queue = os.environ.get(QUEUE_VARIABLE)
    worker.use(url or None, queue=queue or None, create=create)
    if release_leases_of is not None:
        _on_its_queue(worker, queue, lambda: _release_leases(worker, release_leases_of))
        return
    if metrics_port is not None:
        serve_metrics(metrics_port, lambda: _registry_of_worker(worker))
    _prepare(worker, default_log, retries, parent)
    run = partial(worker.run, burst=True) if burst else worker.run
    try:
        counts = retries.run(partial(_on_its_queue, worker, queue, run), lambda: worker.connected) or Counts()
    except QueueMissing as error:
        raise InvalidUsage(f"{error}; {ADVICE_OR_CREATE}") from error
    _report(counts, worker, json, supervised)
    if parent is not None and parent.is_linked and not parent.was_signalled:
        raise typer.Exit(FINISHED)


def _prepare(worker: Worker, default_log: DefaultLog, retries: StartRetries, parent: Parent | None) -> None:
    """Let the command take part in the start and the stop of a worker."""
    if parent is not None:
        _follow(parent, worker)
    worker._on_signal = partial(retries.on_signal, worker._on_signal)  # type: ignore[method-assign]
    worker._on_start = partial(_on_start, worker, default_log, retries, parent)  # type: ignore[method-assign]
    worker.startup_hooks[:] = [_exit_on_error(hook, worker.name) for hook in worker.startup_hooks]


def _on_start(worker: Worker, default_log: DefaultLog, retries: StartRetries, parent: Parent | None) -> None:
    retries.is_wanted = False
    default_log.after_start()
    if parent is not None:
        # A subclass may have an id that other processes have too. Its leases must expire by themselves.
        parent.report_start(worker.worker_id if process_mark() in worker.worker_id else "")


def _report(counts: Counts, worker: Worker, json: bool, supervised: bool) -> None:
    if json:
        json_line(asdict(counts))
    elif supervised:
        log.info("%s", summary(counts, worker.connected))
    else:
        print_text(summary(counts, worker.connected))


def _follow(parent: Parent, worker: Worker) -> None:
    """Let a worker stop with its supervisor, and use the supervisor's hub unless the user's code names another."""
    worker._on_signal = partial(parent.on_signal, worker._on_signal)  # type: ignore[method-assign]
    if parent.hub and worker.options.get("hub") is None and HUB_VARIABLE not in os.environ:
        worker._options["hub"] = parent.hub


def _on_its_queue[T](worker: Worker, queue: str | None, run: Callable[[], T]) -> T:
    """Call `run`. If nobody named a queue, and there is no default queue, the worker uses the only one."""
    try:
        return run()
    except QueueMissing:
        only = only_queue(parse_database_url(worker._url_or_transport)) if queue is None else None
        if only is None or worker.options["queue"] is not None:
            raise
    worker.use(queue=only)
    return run()


def _release_leases(worker: Worker, holder: str) -> None:
    """End the leases of a process of this worker that died. Otherwise its groups would wait for `visibility`."""
    with connect(worker._url_or_transport, **(worker.options | worker.queue_options)) as transport:
        for state in ("running", "paused"):
            if groups := [group.group_id for group in all_groups(transport, state) if group.worker_id == holder]:
                transport._run(transport._admin.release_held(holder, groups))


def _registry_of_worker(worker: Worker) -> CollectorRegistry:
    """Count what the worker does, unless it already has `Metrics`."""
    from prometheus_client import REGISTRY

    from ...observe.prometheus import Metrics

    if not any(isinstance(hook, Metrics) for hook in worker.hooks):
        worker.hooks = (*worker.hooks, Metrics())
    return REGISTRY


def _registry_of_processes(supervisor: Supervisor) -> CollectorRegistry:
    from prometheus_client import CollectorRegistry

    from ...observe.process_collector import ProcessCollector

    registry = CollectorRegistry()
    registry.register(ProcessCollector(supervisor.metrics_ports))
    return registry


def load(target: str) -> Worker:
    """Return the worker that MODULE:WORKER names.

    Raises:
        InvalidUsage: It does not exist or is not a Worker.
    """
    try:
        _, value = load_object(target, "shop.jobs:worker")
    except ConfigError as error:
        raise InvalidUsage(str(error)) from error
    if not isinstance(value, Worker):
        raise InvalidUsage(f"{target} must be an rqfast.Worker, got {type(value).__name__}")
    return value


def summary(counts: Counts, reached: bool) -> str:
    """Describe what a worker has done. `reached` tells whether it had a connection to its database."""
    if not reached:
        return "Worker stopped. It never reached the database."
    done = [f"{number:,} {name.replace('_', ' ')}" for name, number in asdict(counts).items() if number]
    return f"Worker stopped. Messages: {', '.join(done)}." if done else "Worker stopped. It handled no messages."


def _exit_on_error(hook: Callable[..., Any], worker: str) -> Callable[..., Any]:
    """Wrap a start-up hook. If it fails, log its traceback and exit."""

    async def call(database: Database) -> None:
        try:
            result = hook(database)
            if isinstance(result, Awaitable):
                await result
        except Exception as error:
            # Leave out the frame of this function.
            trace = error.__traceback__ and error.__traceback__.tb_next
            name = getattr(hook, "__name__", repr(hook))
            log.error("start-up hook %s of worker %r failed", name, worker, exc_info=(type(error), error, trace))
            if logging.root.handlers:  # The user's log may be a file.
                print_error(f"start-up hook {name} of worker {worker!r} failed: {describe_exception(error)}")
            raise typer.Exit(FAILED) from error

    return call
