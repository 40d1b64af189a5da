"""Play one simulation, and print its result as JSON: `python -m tests.simulation SEED_OR_NAME [--log]`."""

from __future__ import annotations

import gc
import hashlib
import json
import logging
import os
import sys
import tempfile

from tests.simulation import rules, scenarios
from tests.simulation.world import World


def result_of(world):
    found = {rule.__name__: list(rule(world)) for rule in rules.RULES}
    calls = [(call.began, call.process.name, [one.seq for one in call.attempts]) for call in world.calls]
    return {
        "scenario": repr(world.scenario),
        "broken": {name: {"count": len(each), "first": repr(each[0])[:3000]} for name, each in found.items() if each},
        "seconds": round(world.machine.now),
        "calls": len(calls),
        "most_crashes": max(record.crashes for record in world.records.values()),
        "dead_letters": sum(record.reason is not None for record in world.records.values()),
        "claims": [round(rules.claims_per_delivery(world, one), 2) for one in world.scenario.services],
        "longest_waits": {
            one.name: round(max([0, *(began - ready for _, ready, began in rules.waits(world, one))]), 1)
            for one in world.scenario.services
        },
        "longest_hold": round(
            max([0, *(one.calls[-1].began - one.claimed for one in world.records.values() if one.calls)]), 2
        ),
        "trace": hashlib.sha256(repr(calls).encode()).hexdigest(),
    }


def main(name, *flags):
    if "--log" in flags:
        logging.basicConfig(level="INFO", format="%(created).3f %(message)s")
    else:
        logging.disable()
    # The collector would run the `finally` blocks of killed processes.
    gc.disable()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        scenario = scenarios.drawn(int(name)) if name.isdigit() else scenarios.NAMED[name]()
        world = World(scenario, name, os.path.join(folder, "queue.db"))
        world.play()
    print(json.dumps(result_of(world), indent=2), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
