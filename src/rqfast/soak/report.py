"""Reports the result of a soak as text for the terminal, as an HTML page with a timeline, and as JSON."""

import platform
from collections import Counter
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from .. import __version__
from .checker import RULES
from .events import has_zstd
from .faults import LOST_REPLY
from .journal import CLAIM_RUN, WORKER_BATCH, WORKER_RUN
from .run import Result

PAGE, DATA = "soak.html", "soak.json"
KINDS = {"p": "publisher", "w": "worker", "s": "subscriber", "b": "bulk producer"}

STYLE = """
body{font:15px/1.5 system-ui,sans-serif;max-width:1080px;margin:2em auto;padding:0 1.2em;color:#222;background:#fff}
h1{font-size:1.6em;margin-bottom:.2em}h2{font-size:1.15em;margin:2em 0 .5em}p{margin:.4em 0}
table{border-collapse:collapse}td,th{padding:.22em 1.4em .22em 0;text-align:left;vertical-align:top}
tr+tr{border-top:1px solid #eee}th{font-weight:600}td+td{font-variant-numeric:tabular-nums}
.side{display:flex;flex-wrap:wrap;gap:0 4em}.passed{color:#17743a}.failed{color:#b3261e}.inconclusive{color:#8a5a00}
pre{white-space:pre-wrap;background:#f6f6f6;padding:.6em;font-size:13px}
svg{width:100%;height:auto}svg text{font:11.5px system-ui,sans-serif;fill:#555}
.p{stroke:#2f6fde;fill:none;stroke-width:1.3}.d{stroke:#17743a;fill:none;stroke-width:1.3}
.grid{stroke:#ddd}.row{stroke:#eee}.k{fill:#b3261e}.f{fill:#c99645}.o{fill:#8a5a00}.u{fill:#7b3fa0}.l{fill:#999}
.key-p{color:#2f6fde}.key-d{color:#17743a}.key-o{color:#8a5a00}
"""

# The layout of the timeline: the size of the chart, and the height of a row of events.
WIDTH, HEIGHT, LEFT, TOP, AXIS, ROW = 1000.0, 230.0, 190.0, 14.0, 30.0, 17.0


class FaultCount(NamedTuple):
    """How often a kind of fault happened, and how often it hit the leader."""

    kind: str
    times: int
    on_leader: int


def verdict(result: Result, missing: Sequence[str]) -> str:
    """Return "passed", "failed", or "inconclusive" if the run did not cover enough."""
    return "failed" if not result.passed else "inconclusive" if missing else "passed"


def missing_coverage(result: Result, needs: dict[str, int]) -> list[str]:
    """Return what the run should have covered and did not, one line each.

    Args:
        needs: the minimum of messages, taken_over, kills, unknown, lost_replies and faults (of each kind).
    """
    coverage, replies = result.coverage, _lost_replies(result)
    seen = {
        "messages": (coverage.messages, "messages"),
        "taken_over": (coverage.taken_over, "leases taken over"),
        "kills": (len(result.kills), "killed processes"),
        "unknown": (sum(outcomes.total for outcomes in coverage.unknown.values()), "unknown results"),
        "lost_replies": (sum(replies.values()), "lost replies"),
        "faults": (min((one.times for one in _count_faults(result)), default=0), "faults of the rarest kind"),
    }
    missing = [
        f"{number:,} {name}, expected at least {needs[key]:,}"
        for key, (number, name) in seen.items()
        if number < needs[key]
    ]
    if needs["lost_replies"] and not all(replies.values()):
        missing.append(f"no lost reply of a request that was {'' if replies['not_applied'] else 'not '}applied")
    return missing


def summary(result: Result) -> dict[str, str]:
    """Return the numbers of a run as readable text."""
    coverage = result.coverage
    rate = coverage.messages / max(result.rates.seconds, 1e-9)
    calls = ", ".join(f"{count:,} {name}" for name, count in sorted(coverage.calls.items()) if name != "ack")
    unknown = [
        f"{name}: {outcomes.applied:,} applied, {outcomes.not_applied:,} not applied, "
        f"{outcomes.undetermined:,} undetermined"
        for name, outcomes in sorted(coverage.unknown.items())
    ]
    rows = {
        "messages": f"{coverage.messages:,} in {coverage.groups:,} groups, {rate:,.0f} per second",
        "acknowledged": f"{coverage.done:,} messages with {coverage.leases:,} leases",
        "other calls": calls,
        "killed": f"{_killed(result)}; {coverage.cut:,} calls were interrupted",
        "lapsed leases": f"{coverage.lapses:,}; {coverage.taken_over:,} were taken over, "
        f"{coverage.orphans:,} of them from killed workers",
        "lost leases": f"{coverage.refused:,} settlements refused; {coverage.late:,} late ones accepted",
        "not applied": f"{coverage.unavailable:,} calls",
        "unknown results": "; ".join(unknown) or "none",
        "longest": f"pause {coverage.longest_pause:.2f} s, call {coverage.longest_call:.2f} s, "
        f"take-over {coverage.longest_take_over:.2f} s after the end of the lease",
    }
    if result.plan.source is None:
        runs = coverage.runs
        rows["runs"] = (
            f"{runs[CLAIM_RUN]:,} of claim_run, {runs[WORKER_RUN]:,} with run=, {runs[WORKER_BATCH]:,} with batch= and "
            f"run=; up to {coverage.longest_run:,} messages; {coverage.returned:,} went back behind another"
        )
        rows["compressed"] = f"{coverage.compressed:,} events" + ("" if has_zstd() else "; zstd is not installed")
    if result.plan.has_effects:
        rows["effects"] = f"{coverage.effects:,} rows; {coverage.batch_commits:,} commits of whole batches"
    if result.plan.bulk_producers:
        errors = ", ".join(f"{count:,} {name}" for name, count in sorted(coverage.bulk_errors.items()))
        rows["bulk producers"] = f"{coverage.bulk_messages:,} messages; errors: {errors or 'none'}"
    if result.faults:
        rows["faults"] = ", ".join(f"{one.times:,} {one.kind}" for one in _count_faults(result))
    replies = _lost_replies(result)
    if any(replies.values()):
        rows["lost replies"] = (
            f"{replies['applied']:,} of applied requests, {replies['not_applied']:,} of other requests"
        )
    if result.stalls:
        worst = max(result.stalls, key=lambda stall: stall.seconds)
        rows["leader lost"] = (
            f"{len(result.stalls):,} times; the longest wait of a call was {worst.seconds:.2f} s "
            f"(no leader for {worst.fault.election or 0.0:.2f} s)"
        )
    return rows


def write_report(result: Result, missing: Sequence[str], folder: Path) -> Path:
    """Write the page and the JSON file into a folder, and return the path of the page.

    Args:
        missing: what the run should have covered and did not.
    """
    folder.mkdir(parents=True, exist_ok=True)
    (folder / DATA).write_bytes(orjson.dumps(_data(result, missing), option=orjson.OPT_INDENT_2))
    (folder / PAGE).write_text(page(result, missing), encoding="utf-8")
    return folder / PAGE


def _data(result: Result, missing: Sequence[str]) -> dict[str, Any]:
    plan = result.plan
    return {
        "verdict": verdict(result, missing),
        "missing": missing,
        "seed": plan.seed,
        "minutes": plan.minutes,
        "processes": {
            "publishers": plan.publishers,
            "workers": plan.workers,
            "subscribers": plan.subscribers,
            "bulk_producers": plan.bulk_producers,
        },
        "seconds": result.seconds,
        "coverage": result.coverage,
        "rules": {rule: result.checked.counts.get(rule, 0) for rule in RULES},
        "kills": Counter(KINDS[kill.who[0]] for kill in result.kills),
        "faults": {one.kind: one._asdict() for one in _count_faults(result) if one.kind != LOST_REPLY},
        "lost_replies": _lost_replies(result),
        "stalls": result.stalls,
    }


def _count_faults(result: Result) -> list[FaultCount]:
    times: Counter[str] = Counter()
    on_leader: Counter[str] = Counter()
    for fault in result.faults:
        times[fault.kind] += fault.count
        on_leader[fault.kind] += fault.on_leader
    return [FaultCount(kind, times[kind], on_leader[kind]) for kind in sorted(times, key=str.lower)]


def _lost_replies(result: Result) -> dict[str, int]:
    replies = [fault for fault in result.faults if fault.is_lost_reply]
    applied = sum(fault.count for fault in replies if fault.applied)
    return {"applied": applied, "not_applied": sum(fault.count for fault in replies) - applied}


def _killed(result: Result) -> str:
    kinds = Counter(KINDS[kill.who[0]] for kill in result.kills)
    return ", ".join(f"{count:,} {kind}{'s' if count > 1 else ''}" for kind, count in kinds.items()) or "none"


# -- the page ----------------------------------------------------------------------------------------------------


def page(result: Result, missing: Sequence[str]) -> str:
    """Return the HTML page. It needs no other files."""
    plan, status = result.plan, verdict(result, missing)
    setup = (
        f"{plan.publishers} publishers, {plan.workers} workers, {plan.subscribers} subscribers, "
        f"{plan.bulk_producers} bulk producers, {plan.groups:,} groups, {plan.minutes:g} minutes; "
        f"rqfast {__version__}, "
        f"Python {platform.python_version()}, {platform.system()}; seed {plan.seed}"
    )
    violations = [f"process: {reason}" for reason in result.dead]
    for one in result.checked.violations:
        violations += [f"{one.rule}: {one.text}", *(f"    {call}" for call in one.calls)]
    counts = result.checked.counts
    rules = [(rule, f"violated {counts[rule]:,} times" if rule in counts else "kept") for rule in RULES]
    faults = [(one.kind, f"{one.times:,}", f"{one.on_leader:,}") for one in _count_faults(result)]
    stalls = [
        (
            f"{result.rates.since_begin(one.fault.at):,.0f} s: {one.fault.kind}",
            f"{one.fault.election or 0.0:.2f} s",
            f"{one.seconds:.2f} s",
            one.name,
        )
        for one in sorted(result.stalls, key=lambda stall: stall.fault.at)
    ]
    parts = [
        "<!doctype html><html lang=en><meta charset=utf-8>",
        f"<title>rqfast soak: {status}</title><style>{STYLE}</style>",
        f"<h1>rqfast soak: <span class={status}>{status}</span></h1><p>{escape(setup)}",
        f"<h2>Violations</h2><pre>{escape(chr(10).join(violations))}</pre>" if violations else "",
        _table("The run did not cover enough", (), [(line,) for line in missing]),
        "<h2>Timeline</h2>",
        _timeline(result),
        _table("Numbers", (), summary(result).items()),
        "<div class=side>",
        _table("Rules", (), rules),
        _table("Faults", ("", "times", "on the leader"), faults),
        _table("Stalls", ("leader lost at", "no leader for", "longest wait", "call"), stalls),
        "</div>",
    ]
    return "\n".join(part for part in parts if part) + "\n"


def _table(title: str, heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a section with a table, or nothing if there are no rows."""
    lines = ["".join(f"<td>{escape(cell)}" for cell in row) for row in rows]
    head = f"<tr>{''.join(f'<th>{escape(head)}' for head in heads)}" if heads else ""
    body = "".join(f"<tr>{line}" for line in lines)
    return f"<section><h2>{escape(title)}</h2><table>{head}{body}</table></section>" if lines else ""


Event = tuple[float, str, str]
"""When it happened (seconds), its style and its description."""


def _timeline(result: Result) -> str:
    """Draw the rates, and below them a row for each kind of event (SVG)."""
    rates = result.rates
    top = max([1, *rates.published, *rates.done])
    rows = _event_rows(result)
    height = HEIGHT + AXIS + ROW * len(rows)
    drawn = [f'<svg viewBox="0 0 {WIDTH:g} {height:g}" role=img aria-label="rates and events over time">']
    for share in (0.0, 0.5, 1.0):
        y = HEIGHT - share * (HEIGHT - TOP)
        drawn += [_line("grid", LEFT, y), _text(LEFT - 8, y + 4, f"{share * top / rates.width:,.0f}/s", "end")]
    for style, counts in (("p", rates.published), ("d", rates.done)):
        step = (WIDTH - LEFT) / len(counts)
        points = (
            f"{LEFT + (index + 0.5) * step:.1f},{HEIGHT - count / top * (HEIGHT - TOP):.1f}"
            for index, count in enumerate(counts)
        )
        drawn.append(f'<polyline class={style} points="{" ".join(points)}"/>')
    for share, anchor in ((0.0, "start"), (0.25, "middle"), (0.5, "middle"), (0.75, "middle"), (1.0, "end")):
        drawn.append(_text(LEFT + share * (WIDTH - LEFT), HEIGHT + 17, f"{share * rates.seconds:,.0f} s", anchor))
    for number, (label, events) in enumerate(rows):
        y = HEIGHT + AXIS + ROW * number
        drawn += [_line("row", 0, y + ROW - 2), _text(LEFT - 8, y + 11, label, "end")]
        for at, style, text in events:
            x = LEFT + min(max(at / rates.seconds, 0.0), 1.0) * (WIDTH - LEFT) - 1
            title = f"<title>{at:.1f} s: {escape(text)}</title>"
            drawn.append(f'<rect class={style} x="{x:.1f}" y="{y:.1f}" width="2.4" height="{ROW - 4:g}">{title}</rect>')
    key = "<p>Messages <b class=key-p>published</b> and <b class=key-d>acknowledged</b> per second."
    key += " <b class=key-o>Dark</b> faults hit the leader." if any(fault.on_leader for fault in result.faults) else ""
    return "".join([*drawn, "</svg>", key])


def _event_rows(result: Result) -> list[tuple[str, list[Event]]]:
    rates = result.rates
    rows: dict[str, list[Event]] = {}
    for fault in sorted(result.faults, key=lambda fault: fault.kind.lower()):
        event = (rates.since_begin(fault.at), "o" if fault.on_leader else "f", f"{fault.kind} {fault.node}".rstrip())
        rows.setdefault(fault.kind, []).append(event)
    rows["killed processes"] = [(rates.since_begin(kill.at), "k", kill.who) for kill in result.kills]
    for label, style, times in (("unknown results", "u", rates.unknown), ("lost leases", "l", rates.lost)):
        # Draw one mark for all events of an interval.
        counts = Counter(int(at / rates.width) for at in times)
        rows[label] = [((index + 0.5) * rates.width, style, f"{count:,} {label}") for index, count in counts.items()]
    return [(label, events) for label, events in rows.items() if events]


def _line(style: str, x: float, y: float) -> str:
    return f'<line class={style} x1="{x:g}" x2="{WIDTH:g}" y1="{y:.1f}" y2="{y:.1f}"/>'


def _text(x: float, y: float, text: str, anchor: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}">{escape(text)}</text>'
