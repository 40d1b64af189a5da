"""Compares the project's statements with the oracle over random histories."""

from __future__ import annotations

import os
from collections import Counter

import pytest

from rqfast.sql import Statements

from .driver import drive
from .machine import MixedMachine, QueueMachine, TwoQueuesMachine
from .shrinking import run_machine

# Requests of all tests in this file together. A nightly run sets 1,000,000.
STEPS = int(os.environ.get("RQFAST_MODEL_STEPS", "3000"))
# A machine can shrink its failures, but each step takes ten times as long as in the seeded histories.
MACHINE = min(max(STEPS // 40, 20), 10_000)
STEPS_EACH = 50
DRIVEN_EACH = 200 if STEPS <= 20_000 else 400
SEEDS = max((STEPS - 4 * MACHINE) // 3 // DRIVEN_EACH, 1)
# Examples in one run, and requests in each. A derandomized machine repeats the same run.
ROUND = 1000
REQUESTS_EACH = 8

# Minimum number of events in 1,000 requests. With fewer, a run proves nothing.
SEEN = {
    "publish": 200,
    "leases": 80,
    "empty claim": 80,
    "reply lost": 50,
    "given up": 50,
    "tidy": 20,
    "ack": 10,
    "ack lost": 3,
}
SEEN_MIXED = {"publish": 150, "leases": 60, "plain publish": 100}
# Events that the seeded histories must have.
SEEN_AT_ALL = (
    "duplicate", "late", "unasked", "nack", "nack lost", "park", "park lost", "defer", "defer lost", "extend",
    "extend lost", "dead", "dead lost", "give back", "give back lost", "step", "pause", "resume", "pause_queue",
    "resume_queue", "release", "delete", "purge", "purge_queue", "redrive", "redrive_group", "redrive_seqs", "drop",
    "dead_letter", "long run", "ack early",
    "ack in a run", "nack in a run", "park in a run", "defer in a run", "extend in a run",
    "dead in a run", "give back in a run", "bundle", "bundle refused", "publish of a lost ack",
    "claim of some", "crash", "schedule", "unschedule", "pause_schedule", "resume_schedule", "run_timers",
    "waiting", "cancel",
)  # fmt: skip
SEEN_STEPS = (
    "step saved", "sleep", "dead", "redrive", "drop", "delete", "purge", "bundle refused", "reply lost", "crash",
)  # fmt: skip
SEEN_RUNS = (
    "many long runs", "ack of a whole run", "ack of a prefix", "run doubted", "ack early", "ack lost",
    "reply lost",
)  # fmt: skip
SEEN_BESIDE = ("leases", "long run", "ack", "ack lost", "plain publish")


def run(machine: type[QueueMachine], requests: int, seen: dict[str, int] = SEEN) -> None:
    """Run a machine until it has made this many requests. Nothing is kept between runs.

    Hypothesis leaves out some rules in some examples. Examples without a request do not count.
    """
    machine.counts.clear()
    while machine.counts["requests"] < requests:
        run_machine(
            machine,
            max_examples=min(ROUND, 2 + requests // REQUESTS_EACH),
            stateful_step_count=STEPS_EACH,
            # A short run repeats the same histories, so a failure means a change. A longer run tries new ones.
            derandomize=STEPS <= 20_000,
        )
    for what, least in seen.items() if requests >= 1000 else ():
        assert machine.counts[what] >= least * requests // 1000, f"{what}: {machine.counts[what]} in {requests}"


pytestmark = pytest.mark.timeout(max(900, STEPS // 20))


def histories(queue: str | None, seen: tuple[str, ...], **habits: object) -> None:
    """Run the seeded histories. A long run starts with those of a short one."""
    statements, counts = Statements(queue), Counter[str]()
    for seed in range(SEEDS):
        try:
            counts += drive(statements, queue, seed, DRIVEN_EACH, **habits)
        except BaseException as error:
            error.add_note(f"in the history of seed {seed}, {queue=}, {habits=}")
            raise
    least = 5 if SEEDS >= 10 else 0
    assert not [what for what in seen if counts[what] < least], counts


def test_the_default_queue_does_what_the_oracle_says() -> None:
    run(QueueMachine, 2 * MACHINE)


@pytest.mark.slow
def test_a_queue_with_a_name_beside_the_default_one_does_what_the_oracle_says() -> None:
    run(TwoQueuesMachine, MACHINE)


@pytest.mark.slow
def test_the_default_queue_with_publishers_of_harel_on_it_does_what_the_oracle_says() -> None:
    run(MixedMachine, MACHINE, SEEN_MIXED)


@pytest.mark.nightly("a normal run has shorter histories with publishers of harel")
def test_longer_histories_with_publishers_of_harel_from_fixed_seeds() -> None:
    histories(None, SEEN_BESIDE, plain=0.15)


@pytest.mark.slow
@pytest.mark.parametrize("queue", [None, "orders"])
def test_longer_histories_from_fixed_seeds(queue: str | None) -> None:
    histories(queue, SEEN_AT_ALL)


@pytest.mark.slow
@pytest.mark.parametrize("plain", [0.0, 0.1])
def test_longer_histories_of_runs_in_both_forms(plain: float) -> None:
    histories(None, SEEN_RUNS, runs=0.9, workers=0.6, doubting=0.2, crowd=25, plain=plain)


def test_a_new_run_of_a_schedule_is_not_taken_for_the_missed_one() -> None:
    """In this history, an operator starts a run in the second in which the next one is due."""
    assert drive(Statements(None), None, 46, 200, runs=0.9, workers=0.6, plain=0)["run_timers"]


def test_longer_histories_of_single_calls_in_a_file() -> None:
    histories(
        None, ("single", "publish", "leases", "ack", "ack lost", "crash"), single=0.7, calls=(1,), plain=0.1, timing=0.0
    )


@pytest.mark.slow
def test_longer_histories_of_handlers_with_steps() -> None:
    histories(None, SEEN_STEPS, saving=0.4)
