"""What a simulation plays: subscriptions, messages and incidents. A seed draws them, or a name chooses fixed ones."""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from itertools import accumulate
from math import inf

from rqfast import Ack, Dead, Drop, Retry, RetryAfter

HOUR = 3600
RETRY_SECONDS = 3

ON_ERROR = {
    None: None,
    "ack": Ack(),
    "drop": Drop(),
    "dead": Dead("refused"),
    "retry": Retry(RETRY_SECONDS),
    "retry forever": Retry(RETRY_SECONDS, count=False),
    "move": RetryAfter(RETRY_SECONDS),
    "move forever": RetryAfter(RETRY_SECONDS, count=False),
}


@dataclass(eq=False)
class Service:
    """A subscription. Its name is the prefix of its groups. `on_error` is a key of `ON_ERROR`."""

    name: str
    options: dict = field(default_factory=dict)
    limit: dict = field(default_factory=dict)
    is_plain: bool = False
    has_effects: bool = False
    on_error: str | None = None

    @property
    def max_attempts(self):
        return self.options.get("max_attempts", inf)

    @property
    def batch(self):
        return self.options.get("batch", 1)

    @property
    def slots(self):
        return max(1, self.options.get("concurrency", 10) // self.batch)


@dataclass(eq=False)
class Job:
    """A message, and what its handler does. `crashes`, `errors` and `waits` say for how many calls.

    With `is_broken`, it fails for as long as its service has a good message left.
    """

    service: Service = field(repr=False)
    group: str
    seconds: float = 0.0001
    at: float = 0.0
    expires: float | None = None
    crashes: float = 0
    errors: float = 0
    errors_from: float = 0.0
    errors_until: float = inf
    waits: int = 0
    has_step: bool = False
    sleep: float = 0.0
    is_broken: bool = False

    @property
    def is_good(self):
        return not (self.errors or self.is_broken)


@dataclass
class Incident:
    """A "kill", "deploy" or "outage". It comes `delay` seconds after the handlers have seen that many messages."""

    kind: str
    seen: int
    delay: float = 0.0
    seconds: float = 0.0


@dataclass
class Scenario:
    """With `is_supervised`, the leases of a dead process end at once, as with `rqfast work --processes`."""

    services: list
    jobs: list = field(repr=False)
    incidents: list = field(default_factory=list)
    processes: int = 1
    reply: float = 0.002
    is_burst: bool = False
    is_supervised: bool = False
    max_seconds: float = 48 * HOUR


def capped(max_attempts):
    return {"max_attempts": max_attempts, "dead_letter": True}


def _service(dice, name):
    pick = dice.choice
    options = dict(pick([{}] * 4 + [
        {"prefetch": 0}, {"prefetch": 30}, {"run": 20}, {"run": 5, "prefetch": 10},
        {"batch": 16}, {"batch": 8, "prefetch": 16}, {"batch": 50, "run": 10}, {"batch": 100, "run": 100},
    ]))  # fmt: skip
    may_have_one = not options.get("prefetch") and "run" not in options
    if max_attempts := pick([None, None, 2, 2, 2, 3, 3, 5, 1 if may_have_one else 2]):
        options |= capped(max_attempts)
    options |= pick([{}, {}, {}, {"concurrency": 1}, {"concurrency": 32}]) | pick([{}, {"backoff": 1}, {"backoff": 20}])
    return Service(
        name,
        options,
        limit=pick([{}] * 6 + [{"running": 3}, {"rate": (50, 2)}]),
        is_plain=dice.random() < 0.2,
        has_effects=dice.random() < 0.3,
        on_error=pick([None, None, "dead", "retry"]),
    )


def _jobs(dice, service, longest):
    pick = dice.choice
    seconds, count = pick([(0.0001, 1200), (0.0001, 300), (0.005, 300), (0.3, 60), (10, 15)])
    groups, expires = max(1, count // pick([1, 3, 40])), pick([None, None, None, 20, 200])
    times = pick([[0], [0], [0, 29, 31, 65], range(0, 3 * longest + 1, longest // 4)])
    jobs = [
        Job(service, f"{service.name}{dice.randrange(groups)}", seconds * dice.uniform(1, 2), pick(times), expires)
        for _ in range(count)
    ]
    always = inf if service.max_attempts < inf else 4
    for job in dice.sample(jobs, pick([0, 3, 12])):
        job.errors, job.waits = pick([0, 1, 1, always]), pick([0, 0, 1, 8])
        if not service.is_plain:
            job.has_step, job.sleep = pick([False, True]), pick([0, 0, 40]) * ("batch" not in service.options)
    slow = dice.sample(jobs, pick([0, 1, 3]))
    for job in slow:
        job.seconds, job.errors, job.waits = longest * pick([0.1, 0.5, 1]), min(job.errors, 1), min(job.waits, 1)
    for job in dice.sample(jobs, pick([0, 0, 1, 2])) + slow[: pick([0, 0, 1])]:
        job.crashes = pick([1, 2, always, always])
    return jobs


def _groups(service, count, depth, broken):
    return [Job(service, f"{service.name}{n}", is_broken=n in broken) for _ in range(depth) for n in range(count)]


def _add_failures(dice, scenario):
    """Draw from all outcomes of `on_error`, and add a service with groups that always fail."""
    pick, service = dice.choice, _service(dice, "z/")
    if "batch" not in service.options and dice.random() < 0.8:
        service.options["batch"] = pick([16, 100])
    scenario.services.append(service)
    for one in scenario.services:
        one.on_error = pick(list(ON_ERROR))
    for job in scenario.jobs:
        if job.service.on_error in ("retry forever", "move forever"):
            job.errors = min(job.errors, 4)
    count, depth = pick([(8, 12), (40, 3), (100, 1)])
    scenario.jobs[:0] = _groups(service, count, depth, dice.sample(range(count), pick([1, 3, count // 2, count - 1])))


def drawn(seed):
    dice = random.Random(seed)
    pick = dice.choice
    services = [_service(dice, f"{name}/") for name in "abc"[: pick([1, 2, 2, 3])]]
    [longest] = dice.choices([4, 60, 400, HOUR], [40, 42, 15, 3])
    jobs = sorted((job for one in services for job in _jobs(dice, one, longest)), key=lambda job: job.at)
    incidents = [
        Incident(kind, dice.randrange(len(jobs)), pick([0, 0.003, 0.5, 30.2, longest / 2]), pick([1, 8, 100]))
        for kind in dice.choices(["kill", "kill", "deploy", "outage"], k=pick([0, 1, 2, 5]))
    ]
    scenario = Scenario(
        services,
        jobs,
        incidents,
        processes=pick([1, 1, 2, 3, 4]),
        reply=pick([0.001, 0.001, 0.004, 0.02, 0.08, 0.08, 0.4, 2]),
        is_burst=dice.random() < 0.2,
        is_supervised=dice.random() < 0.3,
    )
    # This text leaves the seeds unchanged that `test_simulation.py` names.
    if (other := random.Random(f"failures 44 {seed}")).random() < 0.5:
        _add_failures(other, scenario)
    for service in scenario.services:
        if other.random() < 0.3:
            service.options.setdefault("backoff", 0)
    return scenario


def one_broken_group():
    """One of nine groups in a batch of runs always fails, and `on_error` takes that for an outage."""
    service = Service("meter/", {"batch": 500, "run": 500, **capped(5)}, on_error="retry forever")
    return Scenario([service], _groups(service, 9, 10, {0}))


def one_moved_message():
    """One message of a batch fails once, and `on_error` lets the others of its group go first."""
    service = Service("meter/", {"batch": 16}, on_error="move")
    jobs = _groups(service, 9, 3, ())
    jobs[0].errors = 1
    return Scenario([service], jobs)


def one_healthy_group():
    """Of a hundred groups, all but one always fail."""
    service = Service("meter/", {"batch": 100, "run": 100, "backoff": 1})
    return Scenario([service], _groups(service, 100, 1, set(range(100)) - {70}))


def target_is_down():
    """Each call of two batch handlers fails for a minute, and `on_error` waits for the target."""
    rows = Service("row/", {"batch": 100}, on_error="retry forever")
    runs = Service("run/", {"batch": 100, "run": 100, "concurrency": 200}, on_error="retry forever")
    jobs = _groups(rows, 100, 1, ()) + _groups(runs, 60, 5, ())
    for job in jobs:
        job.errors, job.errors_until = inf, 60
    return Scenario([rows, runs], jobs)


def late_crash():
    """An export kills its process after five minutes, while small messages keep coming."""
    service = Service("a/", capped(2))
    mails = [Job(service, "a/mail", at=at) for at in range(0, 1800, 10)]
    return Scenario([service], [Job(service, "a/export", 305, crashes=inf), *mails], max_seconds=HOUR)


def slow_neighbours():
    """A worker with three videos and many clicks is killed once."""
    videos, clicks = Service("video/"), Service("user/")
    jobs = [Job(videos, f"video/{n}", 20) for n in range(3)] + [Job(clicks, f"user/{n % 2000}") for n in range(8000)]
    return Scenario([videos, clicks], jobs, [Incident("kill", 5000)])


def slow_neighbours_far_away():
    """The same with a round trip of 80 ms, and videos of ten minutes."""
    scenario = slow_neighbours()
    scenario.reply = 0.08
    for video in scenario.jobs[:3]:
        video.seconds = 600
    return scenario


def failures_after_a_kill():
    """A worker is killed once. Afterwards, every fifth message fails in its first call."""
    service = Service("user/", capped(2))
    jobs = [Job(service, f"user/{n}", errors=n % 5 == 0, errors_from=1) for n in range(5000)]
    return Scenario([service], jobs, [Incident("kill", 3000)])


def long_neighbour():
    """A report of two hours runs next to an export that kills its process after 70 minutes."""
    service = Service("a/", capped(2))
    return Scenario([service], [Job(service, "a/export", 4200, crashes=inf), Job(service, "a/report", 2 * HOUR)])


def polling_neighbour():
    """An order with few attempts keeps polling next to an export with many, which kills its process."""
    exports, orders = Service("export/", capped(6)), Service("order/", capped(2))
    return Scenario(
        [exports, orders], [Job(exports, "export/1", 10, crashes=inf), Job(orders, "order/1", 20, waits=30)]
    )


def _clicks(until):
    clicks = Service("user/")
    return clicks, [Job(clicks, f"user/{at}", at=at) for at in range(0, until, 5)]


def last_chance_behind_a_video():
    """An export has its last chance while a video runs for ten minutes."""
    exports, videos, (clicks, jobs) = Service("export/", capped(2)), Service("video/"), _clicks(700)
    jobs += [Job(exports, "export/1", 1, crashes=inf), Job(videos, "video/1", 600, at=50)]
    return Scenario([exports, videos, clicks], sorted(jobs, key=lambda job: job.at))


def last_chance_that_hangs():
    """A handler takes two hours, and its worker is killed twice."""
    exports, (clicks, jobs) = Service("export/", capped(2)), _clicks(200)
    kills = [Incident("kill", 1, 2), Incident("kill", 1, 42)]
    return Scenario([exports, clicks], [Job(exports, "export/1", 2 * HOUR), *jobs], kills)


def _backlog(seconds, count, reply):
    service, dice = Service("user/"), random.Random(0)
    jobs = [Job(service, f"user/{n}", seconds * dice.uniform(0.5, 1.5)) for n in range(count)]
    return Scenario([service], jobs, reply=reply)


def busy_far_away():
    """Ten slots have work for ten seconds, in calls of 50 ms, with a round trip of 80 ms."""
    return _backlog(0.05, 2000, 0.08)


def slow_far_away():
    """The same in calls of a second."""
    return _backlog(1, 100, 0.08)


def slow_with_stalls():
    """The same next to the database, which does not answer for 4 and for 20 seconds."""
    scenario = _backlog(1, 100, 0.002)
    scenario.incidents = [Incident("outage", 30, seconds=4), Incident("outage", 60, seconds=20)]
    return scenario


def slow_nearby():
    """The same in calls of 80 ms, next to the database."""
    return _backlog(0.08, 1250, 0.002)


def slow_replies():
    """The same in calls of 10 ms, while each reply takes up to 0.4 seconds."""
    return _backlog(0.01, 10_000, 0.4)


def quiet_queue():
    """About two messages a second arrive from another process."""
    service, dice = Service("user/"), random.Random(0)
    times = accumulate((dice.expovariate(2) for _ in range(200)), initial=0)
    return Scenario([service], [Job(service, f"user/{n}", at=at) for n, at in enumerate(times)])


NAMED = {
    one.__name__: one
    for one in (
        late_crash, slow_neighbours, slow_neighbours_far_away, failures_after_a_kill, long_neighbour, polling_neighbour,
        last_chance_behind_a_video, last_chance_that_hangs, busy_far_away, slow_far_away, slow_nearby, slow_replies,
        slow_with_stalls, quiet_queue, one_broken_group, one_moved_message, one_healthy_group, target_is_down,
    )
}  # fmt: skip
