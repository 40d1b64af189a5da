"""Clients that share transactions through a hub get the true results, whatever fails."""

from __future__ import annotations

import os
from collections import Counter
from typing import Any

import pytest

from rqfast import RqfastError
from rqfast._core import Batch, Program, Reply, Request
from rqfast.backends.hub.connection import HubConnection
from rqfast.backends.rqlite.backend import RqliteBackend
from rqfast.backends.rqlite.http.replies import SendResult
from rqfast.backends.rqlite.requests.exchange import Exchange
from rqfast.backends.rqlite.requests.retry import RequestState
from rqfast.hub import merger
from rqfast.hub.connection import ClientConnection
from rqfast.sql import Statements

from .edits import Edit
from .hub import OWN_STATEMENTS, simulate

pytestmark = pytest.mark.slow

# A nightly run sets 1,000,000 steps. A second has about 20 calls.
RUNS = max(int(os.environ.get("RQFAST_MODEL_STEPS", "10000")) // 1250, 1)
SECONDS = 20
SEEDS = range(100)
# Seeds that find a mistake quickly. They are tried first.
FIRST_SEEDS = {
    "lost settlements stay in the first lane": 131,
    "a hub forgets that a copy is in flight": 7,
    "a hub trusts the refusal of one of two copies": 13,
    "a client forgets that a copy is in flight": 3,
    "a number is reused after a timeout": 3,
    "a number is skipped after a timeout": 1,
    "all claims share one token": 6,
}


@pytest.mark.timeout(max(900, 2 * RUNS))
@pytest.mark.parametrize("runs", [0.0, 0.6])
def test_callers_get_what_was_applied(runs: float) -> None:
    statements, counts = Statements(None), Counter[str]()
    for seed in range(RUNS):
        try:
            counts += simulate(seed, SECONDS, statements, runs=runs)
        except BaseException as error:
            error.add_note(f"in the run of seed {seed}")
            raise
    assert counts["completed"] > 50 * RUNS and counts["requests"] > counts["transactions"] + RUNS, counts
    assert not runs or counts["whole run"] > RUNS, counts


# -- mistakes that the model must find ----------------------------------------------------------------------------

run_together, answer = RqliteBackend.run_together, ClientConnection.answer
send_through_hub, send_until_decided = Exchange._send_through_hub, Exchange._send_until_decided


async def run_one_twice(self: Any, requests: list[Request]) -> list[Reply]:
    return (await run_together(self, [*requests, requests[0]]))[:-1]


async def mix_up(self: Any, requests: list[Request]) -> list[Reply]:
    return (await run_together(self, requests))[::-1]


def answer_certainly(self: Any, request: Request, reply: Reply | None, in_doubt: bool) -> None:
    answer(self, request, reply, False)


def forget(self: Any, lane: str) -> None:
    _, waiting = self._open.pop(lane, (0, None))
    if waiting is not None:
        waiting.set_result((None, False))


def ignore(result: Any, value: bool) -> None:
    pass


async def send_anyway(self: Any, batch: Batch) -> Reply | None:
    self._state = self._flight.state = RequestState()
    return await send_through_hub(self, batch)


async def take_new_lane(self: Any, batch: Batch) -> Reply | None:
    reply = await send_through_hub(self, batch)
    if reply is None and self.may_be_applied:
        await self._lane.register(self._until_abandoned())
    return reply


async def reuse(self: Any, batch: Batch, program: Program) -> Reply | None:
    return None if self._state.is_withdrawn else await send_until_decided(self, batch, program)


async def skip(self: Any, batch: Batch, program: Program) -> Reply | None:
    if self._state.is_withdrawn:
        self._lane.record(self._lane.number + 1)
    return await reuse(self, batch, program)


class AnyGroup:
    """Merges whatever waits."""

    def add(self, request: Request) -> bool:
        return True


EDITS = {
    "a lane occurs twice in one transaction": Edit("lanes_step", "count(*)=1 AND", ""),
    "numbers are not compared": Edit("lanes_step", "=(j.value->>1)-1 THEN", "<(j.value->>1)+9 THEN"),
    "seqs are counted from the transaction's base": Edit("lanes_step", "+(j.value->>2)", ""),
    "lost settlements stay in the first lane": Edit("lanes_lost", " AND d.l<>?2", " AND d.l=?2"),
    "all claims share one token": Edit("lanes_tokens", "?3->>(row_number() OVER (ORDER BY head)-1)", "?3->>0"),
}
PATCHES: dict[str, tuple[Any, str, Any]] = {
    "a lane occurs twice in one transaction": (RqliteBackend, "run_together", run_one_twice),
    "clients get the replies of others": (RqliteBackend, "run_together", mix_up),
    "two clients settle a lease in one transaction": (merger, "RequestGroup", AnyGroup),
    "a hub forgets that a copy is in flight": (ClientConnection, "answer", answer_certainly),
    "a hub trusts the refusal of one of two copies": (SendResult, "was_repeated", property(lambda _: False, ignore)),
    "a client forgets that a copy is in flight": (HubConnection, "stop_waiting", forget),
    "a request is sent after its callers got an error": (Exchange, "_send_through_hub", send_anyway),
    "a new lane is taken after a failover": (Exchange, "_send_through_hub", take_new_lane),
    "a number is reused after a timeout": (Exchange, "_send_until_decided", reuse),
    "a number is skipped after a timeout": (Exchange, "_send_until_decided", skip),
}
# What makes a mistake likely.
BUSY: dict[str, Any] = {
    "crowd": 12, "callers": 1, "pace": 20, "timeouts": (10,), "faults": ["reply lost"], "trouble": 0.1,
}  # fmt: skip
HASTY = BUSY | {"crowd": 4, "callers": 6, "timeouts": (2,), "faults": ["late"], "trouble": 0.4}
JUST_LATE = HASTY | {"crowd": 12, "callers": 1, "trouble": 0.8, "lateness": (1.9, 2.2)}
CALM = BUSY | {"crowd": 5, "pace": 0.3, "faults": ["late"], "trouble": 0.2, "guarded": 1, "own": OWN_STATEMENTS[:1]}
HABITS = {
    "a hub forgets that a copy is in flight": HASTY | {"callers": 1, "faults": ["reply lost", "no leader"]},
    "a hub trusts the refusal of one of two copies": CALM,
    "a client forgets that a copy is in flight": HASTY,
    "a request is sent after its callers got an error": JUST_LATE,
    "a number is reused after a timeout": HASTY,
    "a number is skipped after a timeout": HASTY,
}


@pytest.mark.parametrize("mistake", EDITS | PATCHES)
def test_the_model_finds_a_mistake(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, mistake: str
) -> None:
    statements = Statements(None)
    if mistake in EDITS:
        EDITS[mistake].apply(statements)
    if mistake in PATCHES:
        monkeypatch.setattr(*PATCHES[mistake])
    for seed in (FIRST_SEEDS.get(mistake, 0), *SEEDS):
        try:
            simulate(seed, SECONDS, statements, **HABITS.get(mistake, BUSY))
        except AssertionError, RqfastError:
            crashes = [record.exc_info[0] for record in caplog.records if record.exc_info]
            assert not {TypeError, AttributeError} & set(crashes), "the patch no longer fits the code"
            return
    pytest.fail(f"not found in {len(SEEDS)} runs")
