"""`rqfast soak`: shows the progress and the result of a soak."""

from __future__ import annotations

import secrets
import tempfile
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated

import typer

from ..soak.plan import MAX_PROCESSES, Plan
from ..soak.report import missing_coverage, summary, verdict, write_report
from ..soak.run import Result, new_queue_name
from ..texts.text import count
from .common.console import print_facts, print_text, redact_url
from .common.database import resolve_database, temporary_database
from .common.exit_codes import FAILED, OK, USAGE
from .common.options import Url, UrlFirst, duration_option
from .common.soak_run import SoakProgress, run_plan, violations

# What a run must cover in each minute.
MESSAGES, TAKEN_OVER, KILLS = 3000, 3, 3


def soak(
    database: UrlFirst = None,
    url: Url = None,
    minutes: Annotated[
        float, typer.Option(min=0.01, help="Duration of the load. The queue is drained afterwards.")
    ] = 1.0,
    publishers: Annotated[int, typer.Option(min=1, max=MAX_PROCESSES, help="Number of publishing processes.")] = 2,
    workers: Annotated[int, typer.Option(min=1, max=MAX_PROCESSES, help="Number of processes that claim.")] = 3,
    subscribers: Annotated[
        int, typer.Option(min=0, max=MAX_PROCESSES, help="Number of processes with a Worker for all groups.")
    ] = 1,
    groups: Annotated[int, typer.Option(min=1, help="Number of groups, at least one for each publisher.")] = 100,
    report: Annotated[Path | None, typer.Option(help="Folder for an HTML report.")] = None,
    queue: Annotated[str | None, typer.Option(help="Name of a new queue. Defaults to a random name.")] = None,
    keep: Annotated[bool, typer.Option("--keep", help="Keep the queue and the journals.")] = False,
    kill_every: Annotated[float, duration_option(min=0, help="Average seconds between two kills, 0 for none.")] = 5.0,
    visibility: Annotated[float, duration_option(min=0.5, help="Duration of most leases in seconds.")] = 5.0,
    timeout: Annotated[float, duration_option(min=0.5, help="Timeout of each call in seconds.")] = 10.0,
    batch: Annotated[int, typer.Option(min=1, help="Maximum number of messages per publish.")] = 100,
    backlog: Annotated[
        int, typer.Option(min=1, help="Pause the publishers while more messages than this wait.")
    ] = 2000,
    drain: Annotated[
        float, duration_option(min=1, help="At the end, give up if the queue does not change for this many seconds.")
    ] = 60.0,
    faults: Annotated[
        Path | None, typer.Option(help="File with the faults that you cause: JSON lines with time, kind and node.")
    ] = None,
    wrong_clocks: Annotated[
        bool, typer.Option("--wrong-clocks", help="Give the processes wrong clocks that jump during the run.")
    ] = False,
    seed: Annotated[int | None, typer.Option(help="Seed of all random choices.")] = None,
    need_messages: Annotated[
        int | None, typer.Option(help=f"Require at least N messages. Defaults to {MESSAGES:,} per minute.")
    ] = None,
    need_taken_over: Annotated[
        int | None, typer.Option(help=f"Require at least N leases taken over. Defaults to {TAKEN_OVER} per minute.")
    ] = None,
    need_kills: Annotated[
        int | None, typer.Option(help=f"Require at least N killed processes. Defaults to {KILLS} per minute.")
    ] = None,
    need_unknown: Annotated[int, typer.Option(help="Require at least N calls with an unknown result.")] = 0,
    need_lost_replies: Annotated[int, typer.Option(help="Require at least N lost replies in --faults.")] = 0,
    need_faults: Annotated[int, typer.Option(help="Require at least N faults of each kind in --faults.")] = 0,
    fork_every: Annotated[
        float, duration_option(min=0, help="Seconds between two forks of a client, 0 for none.")
    ] = 2.0,
    bulk_producers: Annotated[
        int, typer.Option(min=0, max=MAX_PROCESSES, help="Number of processes that use publish_soon and publish_many.")
    ] = 2,
) -> None:
    """Put load on a new queue, kill some of the processes, and check that no message was lost or out of order."""
    location = resolve_database(database or url)
    plan = Plan(
        url=location.url,
        queue=queue or new_queue_name("soak"),
        folder=Path(tempfile.mkdtemp(prefix="rqfast-soak-")),
        minutes=minutes,
        publishers=publishers,
        workers=workers,
        subscribers=subscribers,
        groups=groups,
        visibility=visibility,
        kill_every=kill_every,
        fork_every=fork_every,
        bulk_producers=bulk_producers,
        batch=batch,
        backlog=backlog,
        timeout=timeout,
        drain=drain,
        faults=faults,
        wrong_clocks=wrong_clocks,
        keep=keep,
        seed=secrets.randbits(32) if seed is None else seed,
    )
    needs = {
        "messages": int(MESSAGES * minutes) if need_messages is None else need_messages,
        "taken_over": int(TAKEN_OVER * minutes) if need_taken_over is None else need_taken_over,
        "kills": 0 if not kill_every else int(KILLS * minutes) if need_kills is None else need_kills,
        "unknown": need_unknown,
        "lost_replies": need_lost_replies,
        "faults": need_faults,
    }
    progress = SoakProgress()
    print_text(introduction(plan))
    with nullcontext() if keep else temporary_database(location):
        run_plan(plan, progress, lambda result: show_result(result, needs, report), keep=keep)


def introduction(plan: Plan) -> str:
    return (
        f"rqfast soak: {count(plan.bulk_producers, 'bulk producer')}, "
        f"{count(plan.publishers, 'publisher')}, {count(plan.workers, 'worker')}, "
        f"{count(plan.subscribers, 'subscriber')} and {count(plan.groups, 'group')} "
        f"in the new queue {plan.queue} of {redact_url(plan.url)}, seed {plan.seed}"
    )


def show_result(result: Result, needs: dict[str, int], report: Path | None) -> int:
    """Show the result and write the report. Return the exit status."""
    missing = missing_coverage(result, needs)
    print_facts(summary(result))
    print_text(f"{verdict(result, missing).capitalize()} after {result.seconds:.1f} s")
    if not result.passed:
        print_text(violations(result))
    elif missing:
        print_text("\n  ".join(["No rule was violated, but the run did not cover enough:", *missing]))
    if report is not None:
        print_text(f"The report is in {write_report(result, missing, report)}")
    return FAILED if not result.passed else USAGE if missing else OK
