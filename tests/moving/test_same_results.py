"""The same calls have the same results as in 0.5.0, also if the queue is upgraded between them.

Set RQFAST_SAME_SEEDS to play more games. player.py has the calls, and says where the releases differ on purpose.
"""

import os
import pickle
import shutil
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from tests.moving.player import Player
from tests.support.older import source_of

SEEDS = range(int(os.environ.get("RQFAST_SAME_SEEDS", "6")))
# The first test compiles the release.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600 + 5 * len(SEEDS))]

# What the upgrade must carry over, in the tables of 0.5.0.
INHERITED = {
    "running": "messages WHERE locked_by GLOB '~*' AND lock_expiry>=:now",
    "retrying": "messages WHERE locked_by='__parked__' AND lock_expiry>=:now",
    "crashed": "messages WHERE locked_by GLOB '~*' AND lock_expiry<:now",
    "runs with a lease in each message": (
        "messages WHERE locked_by GLOB '~*+*' AND lock_expiry>=:now GROUP BY locked_by HAVING count(*)>1"
    ),
    "runs with followers": "rqfast_followers WHERE seqs<>'[]' AND until>=:now",
}


@pytest.fixture(scope="module")
def games(tmp_path_factory):
    """The folder with the games that 0.5.0 has played."""
    folder, source = tmp_path_factory.mktemp("games"), source_of("a39bc9e3")
    done = subprocess.run(
        [sys.executable, Path(__file__).with_name("player.py"), folder, *map(str, SEEDS)],
        env=os.environ | {"PYTHONPATH": str(source)},
        capture_output=True,
        text=True,
        timeout=60 + 3 * len(SEEDS),
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(str(source))
    return folder


def assert_same(results, games, seed):
    expected = pickle.loads((games / f"{seed}.pickle").read_bytes())
    for number, (old, new) in enumerate(zip(expected, results, strict=True)):
        assert new == old, "\n".join([f"seed {seed}, after:", *(call for call, _ in expected[:number][-40:])])


def test_calls_have_the_results_of_0_5_0(games, tmp_path):
    errors = set()
    for seed in SEEDS:
        player = Player(seed)
        player.play_half(tmp_path / f"{seed}.db")
        player.play_half(tmp_path / f"{seed}.db")
        assert_same(player.results, games, seed)
        errors.update(result for _, result in player.results if isinstance(result, str))
    assert errors >= {"LeaseLost", "OutOfOrder"}


def test_an_upgrade_in_the_middle_changes_no_result(games, tmp_path):
    inherited = Counter()
    for seed in SEEDS:
        player, path = Player(seed), shutil.copy(games / f"{seed}-half.db", tmp_path)
        vars(player).update(pickle.loads((games / f"{seed}-half.pickle").read_bytes()))
        with closing(sqlite3.connect(path)) as old:
            for name, rows in INHERITED.items():
                inherited[name] += len(old.execute(f"SELECT 1 FROM {rows}", {"now": player.clock.now}).fetchall())
        player.play_half(path)
        assert_same(player.results, games, seed)
    assert all(inherited.values()), inherited
