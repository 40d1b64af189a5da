"""Turns the JSON report of a soak into Markdown tables for the documentation."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any


def figures(report: dict[str, Any]) -> str:
    """Return the tables."""
    coverage, replies, stalls = report["coverage"], report["lost_replies"], report["stalls"]
    processes = ", ".join(f"{count} {kind.replace('_', ' ')}" for kind, count in report["processes"].items())
    kills = ", ".join(f"{count:,} {kind}s" for kind, count in sorted(report["kills"].items()))
    rows = [
        (
            "result",
            f"{report['verdict']}; {sum(report['rules'].values()):,} violations of {len(report['rules'])} rules",
        ),
        ("load", f"{report['minutes']:g} minutes; {processes}; seed {report['seed']}"),
        ("messages", f"{coverage['messages']:,} in {coverage['groups']:,} groups; {coverage['done']:,} acknowledged"),
        (
            "leases",
            f"{coverage['leases']:,}; {coverage['lapses']:,} lapsed, {coverage['taken_over']:,} were taken over",
        ),
        ("late settlements", f"{coverage['refused']:,} refused because the lease was lost"),
        ("killed", f"{kills}; {coverage['cut']:,} calls were interrupted"),
        ("lost replies", f"{replies['applied']:,} of applied requests, {replies['not_applied']:,} of other requests"),
        ("not applied", f"{coverage['unavailable']:,} calls"),
    ]
    if stalls:
        worst = max(stalls, key=lambda stall: stall["seconds"])
        fault = worst["fault"]
        text = f"{worst['seconds']:.2f} s ({fault['kind']}; no leader for {fault['election']:.2f} s)"
        rows.append(("longest wait of a call", text))
    faults = [(kind, f"{one['times']:,}", f"{one['on_leader']:,}") for kind, one in report["faults"].items()]
    unknown = [
        (f"`{name}`", *(f"{one[key]:,}" for key in ("applied", "not_applied", "undetermined")))
        for name, one in sorted(coverage["unknown"].items())
    ]
    parts = [
        _table(("", ""), rows),
        _table(("fault", "times", "on the leader"), faults),
        _table(("unknown result of", "applied", "not applied", "undetermined"), unknown),
    ]
    if stalls:
        heads = (
            "leader lost by",
            "times",
            "longest time without a leader",
            "longest wait of a call",
            "longest difference",
        )
        parts.append(_table(heads, _stalls(stalls)))
    return "\n\n".join(parts) + "\n"


def _stalls(stalls: Sequence[dict[str, Any]]) -> Iterable[Sequence[str]]:
    for kind in sorted({stall["fault"]["kind"] for stall in stalls}):
        times = [(one["fault"]["election"], one["seconds"]) for one in stalls if one["fault"]["kind"] == kind]
        longest = (max(e for e, _ in times), max(s for _, s in times), max(s - e for e, s in times))
        yield kind, f"{len(times)}", *(f"{seconds:.2f} s" for seconds in longest)


def _table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [heads, ["---"] * len(heads), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


if __name__ == "__main__":
    sys.stdout.write(figures(json.loads(Path(sys.argv[1]).read_bytes())))
