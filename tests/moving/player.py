"""Plays seeded calls on a file, and records their results. It runs on 0.5.0 too, so it imports only rqfast.

A game has two halves. Between them the queue is closed, so that another release can continue.
"""

import dataclasses
import pickle
import random
import shutil
import sys
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import rqfast
from rqfast import Lease, Message
from rqfast.testing import Clock

CALLS_PER_HALF = 120
GROUPS = ("a1", "a2", "b1", "a3", "b2")
PREFIXES = ("", "a", "b", "a1")
STATES = (None, "ready", "running", "retrying", "delayed", "paused")
ORDERS = ("oldest", "depth", "name")
# Round numbers let leases, delays and expiries often end exactly at the time of a call.
SECONDS = (0.5, 1, 1, 2, 2, 3, 5, 20)
# Each game leaves out some of these, so that the others meet more often.
FEATURES = ("rank", "delay", "key", "dedup_id", "expires", "priority", "history")
WEIGHTS = {"publish": 14, "claim": 20, "settle": 18, "wait": 10}
OPTIONAL_WEIGHTS = {
    "settle_many": 9, "step": 2, "limit": 2, "pause": 3, "release": 2, "remove": 4, "redrive": 4, "replay": 2,
}  # fmt: skip
LEASE_FIELDS = (
    "seq", "group_id", "event", "attempts", "fence", "priority", "rank", "key", "headers", "published_at", "expires_at",
    "worker_id",
)  # fmt: skip
OLD_NAMES = ("claimable", "parked", "oldest_claimable_age", "oldest_in_work_age")


def plain(value):
    """Return a result in a form that both releases share. Tokens are random, so they are left out."""
    if isinstance(value, Lease):
        return {name: getattr(value, name) for name in LEASE_FIELDS}
    if dataclasses.is_dataclass(value):
        names = (one.name.lstrip("_") for one in dataclasses.fields(value))
        return {name: plain(getattr(value, name)) for name in names if name not in ("decode", *OLD_NAMES)}
    if isinstance(value, dict):
        return [(name, plain(one)) for name, one in value.items()]
    if isinstance(value, str):
        return str.__str__(value)  # A state of 0.5.0 has a class of its own.
    if hasattr(value, "__iter__"):
        return [plain(one) for one in value]
    return value


def short(value):
    """Return an argument as the text of a call shows it."""
    if isinstance(value, Lease):
        return f"<{value.seq} of {value.worker_id}>"
    if isinstance(value, list):
        return f"[{', '.join(map(short, value))}]"
    return repr(value)


class Player:
    """The state of one game. Each call depends only on the seed and on earlier results."""

    def __init__(self, seed):
        self.random = chance = random.Random(seed)
        self.clock = Clock()
        self.groups = GROUPS[: chance.randint(1, len(GROUPS))]
        self.features = [one for one in FEATURES if chance.random() < 0.65]
        self.weights = WEIGHTS | {name: weight for name, weight in OPTIONAL_WEIGHTS.items() if chance.random() < 0.7}
        self.queue = None
        self.results = []
        self.events = self.claims = self.last_seq = 0
        # The leases of each claim and group, oldest first. Settled and lost ones stay, so that they are used again.
        self.held = []
        # The last lease of each message, unless it was settled or released.
        self.open = {}
        # The messages among those whose group was claimed again, without them. Only 0.5.0 still knows their lease.
        self.overtaken = set()
        # For those that were deleted, the history of 0.5.0 names the holder of that lease.
        self.deleted_overtaken = set()

    def play_half(self, path):
        self.held = [[Lease(*one) for one in leases] for leases in self.held]
        with rqfast.connect(f"sqlite:///{path}", clock=self.clock, synchronous="OFF") as self.queue:
            if "history" in self.features and not self.results:
                self.call("keep_history", 3600)
            self.look_at_all()
            for name in self.random.choices(list(self.weights), list(self.weights.values()), k=CALLS_PER_HALF):
                getattr(self, name)()
                self.look()
            # 0.5.0 stores a run of plain messages in a form of its own, until a part of it is settled.
            self.call("publish_many", [("plain", number) for number in range(4)])
            self.hold(self.call("claim_run", "last", 5, limit=3, group_id="plain"))
            self.look_at_all()
        self.queue = None
        # Only the release that has pickled a lease can load it.
        self.held = [[(one.seq, one.group_id, one.event, one.token) for one in leases] for leases in self.held]

    def call(self, name, *arguments, is_compared=True, **options):
        """Make a call and record it. Return its result or its error."""
        shown = [*map(short, arguments), *(f"{option}={short(value)}" for option, value in options.items())]
        text = f"{self.clock.now % 100_000}: {name}({', '.join(shown)})"
        try:
            result = getattr(self.queue, name)(*arguments, **options)
        except rqfast.RqfastError as error:
            self.results.append((text, type(error).__name__))
            return error
        recorded = plain(result) if is_compared else None
        if name in ("find", "history"):
            for one in recorded:
                if one["state"] == "deleted" and one["seq"] in self.deleted_overtaken:
                    one["worker_id"] = one["claimed_at"] = None
                # After an ended parking, 0.5.0 forgot the time of the claim if `if_waiting=` found a message.
                if one["state"] == "deleted" and one["worker_id"] is None and "key" in self.features:
                    one["claimed_at"] = None
        self.results.append((text, recorded))
        return result

    def pick(self, *choices):
        return self.random.choice(choices)

    def happens(self, share):
        return self.random.random() < share

    def group(self):
        return self.pick(*self.groups)

    def seconds(self):
        return self.pick(*SECONDS)

    def seq(self):
        return max(1, self.last_seq - int(self.random.expovariate(1 / 8)))

    def key(self, group):
        # In 0.5.0, if_waiting also looked into other groups. So each group has keys of its own.
        return f"{group}-{self.pick(1, 2)}"

    def close(self, seqs):
        for seq in seqs:
            self.open.pop(seq, None)
            self.overtaken.discard(seq)

    def message(self, group):
        """Return the event and the options of a new message."""
        self.events += 1
        choices = {
            "rank": self.pick(-2, -1, 1),
            "delay": self.seconds(),
            "key": self.key(group),
            "dedup_id": f"d{self.random.randrange(20)}",
            "expires": self.seconds(),
            "priority": self.pick(1, 2, 4),
        }
        options = {
            name: value
            for name, value in choices.items()
            if name in self.features and self.happens(0.5 if name == "key" else 0.2)
        }
        if self.happens(0.1):
            options["headers"] = {"n": self.events}
        if "key" in options and "dedup_id" not in options and self.happens(0.6):
            options["if_waiting"] = self.pick("skip", "replace")
            # 0.5.0 gives back the attempt of an overtaken lease.
            if any(self.open[seq].key == options["key"] for seq in self.overtaken):
                del options["if_waiting"]
        return self.events, options

    def messages(self, count):
        groups = [self.group()] * count if self.happens(0.5) else [self.group() for _ in range(count)]
        made = [(group, *self.message(group)) for group in groups]
        return [Message(group, event, **options) for group, event, options in made]

    def publish(self):
        if self.happens(0.5):
            group = self.group()
            event, options = self.message(group)
            seqs = [self.call("publish", group, event, **options)]
        else:
            seqs = self.call("publish_many", self.messages(self.random.randint(2, 5)))
        self.last_seq = max(self.last_seq, *seqs)

    def wait(self):
        # With a limit, a claim can poll until the clock moves if something is due at exactly this time.
        self.clock.advance(self.pick(*SECONDS[:-1]) + ("limit" in self.weights) / 1024)

    def claim(self):
        self.claims += 1
        name = self.pick("claim", "claim", "claim_many", "claim_run", "claim_run")
        options = self.pick(
            {}, {}, {}, {}, {"group_id": self.group()}, {"prefix": self.pick("a", "b")}, {"min_priority": 1}
        )
        if name != "claim":
            options["limit"] = self.random.randint(1, 6)
        acked = self.some_leases() if self.held and self.happens(0.2) else []
        if acked:
            acked = acked[:1] if name == "claim" else acked
            options["ack"] = acked[0] if name == "claim" else acked
        result = self.call(name, f"w{self.claims}", self.seconds(), **options)
        if isinstance(result, Exception):
            # A claim whose ack fails returns what it has claimed, so any free group may have been claimed again.
            self.overtake([seq for seq, lease in self.open.items() if lease.claimed_at < self.clock.now])
        else:
            self.settled("ack", acked)
            self.hold([result] if isinstance(result, Lease) else result or ())

    def hold(self, claimed):
        by_group = {}
        for lease in claimed:
            by_group.setdefault(lease.group_id, []).append(lease)
        for group, leases in by_group.items():
            self.close(one.seq for one in leases)
            self.overtake(self.open_in(group))
            for one in leases:
                self.open[one.seq] = SimpleNamespace(
                    group_id=group, token=one.token, key=one.key, claimed_at=self.clock.now
                )
            self.held.append(leases)

    def overtake(self, seqs):
        """Forget ended leases whose group was claimed again. This is the one rule that has changed.

        0.5.0 accepted such a lease until its message was claimed again. It refused those of a run, so these are kept.
        """
        self.overtaken.update(seqs)
        self.held = [
            [first, *rest]
            for first, *rest in self.held
            if "+" in first.token or not (first.seq in self.overtaken and self.is_open(first))
        ]

    def open_in(self, group):
        return [seq for seq, lease in self.open.items() if lease.group_id == group]

    def is_open(self, lease):
        return lease.seq in self.open and self.open[lease.seq].token == lease.token

    def some_leases(self):
        """Return leases of one claim. Most often they are the next ones of a recent claim."""
        recent = [leases for leases in self.held[-8:] if any(map(self.is_open, leases))]
        if not recent or self.happens(0.15):
            leases = self.pick(*self.held[-12:])
        else:
            leases = [one for one in self.pick(*recent) if self.is_open(one)]
        count = self.random.randint(1, len(leases))
        return self.random.sample(leases, count) if self.happens(0.25) else leases[: self.pick(count, None)]

    def settled(self, name, leases):
        for lease in filter(self.is_open, leases):
            if name in ("nack", "defer"):
                run = next(one for one in self.held if lease in one)
                self.close([one.seq for one in run[run.index(lease) :] if self.is_open(one)])
            elif name != "extend":
                self.close([lease.seq])

    def settlement(self):
        """Return the name of a settlement, its arguments after the lease, and its options."""
        name = self.pick("ack", "ack", "ack", "nack", "nack", "defer", "extend", "dead_letter")
        match name:
            case "ack":
                return name, (), {"publish": self.messages(self.pick(1, 2))} if self.happens(0.15) else {}
            case "nack" | "defer":
                delay = 0 if name == "nack" and self.happens(0.5) else self.seconds()
                return name, (delay,), {"count": False} if self.happens(0.3) else {}
            case "extend":
                return name, (self.seconds(),), {}
        return name, ("why",), {}

    def settle(self):
        if self.held:
            lease = self.some_leases()[0]
            name, arguments, options = self.settlement()
            if not isinstance(self.call(name, lease, *arguments, **options), Exception):
                self.settled(name, [lease])

    def settle_many(self):
        if not self.held:
            return
        leases = [one for _ in range(self.pick(1, 1, 2, 3)) for one in self.some_leases()]
        name, arguments, options = self.settlement()
        if self.happens(0.9):
            leases = list({one.seq: one for one in leases}.values())
        if "count" in options:
            # 0.5.0 took back two attempts of each further message of a run.
            leases = list({one.group_id: one for one in leases}.values())
        lost = self.call(f"{name}_many", leases, *arguments, **options)
        if not isinstance(lost, Exception):
            self.settled(name, [one for one in leases if one not in lost])

    def step(self):
        if self.held:
            lease = self.some_leases()[0]
            self.call("save_step", lease, self.pick("one", "two"), self.events, self.seconds())
            self.call("steps", lease)

    def limit(self):
        running, rate = self.pick(None, None, 1, 2), self.pick(None, None, (self.pick(1, 3), self.seconds()))
        self.call("limit", self.pick(*PREFIXES), running, rate=rate)

    def pause(self):
        if self.happens(0.3):
            self.call("pause", None if self.happens(0.15) else self.group())
        else:
            self.call("resume")
            self.call("resume", self.random.sample(self.groups, (len(self.groups) + 1) // 2))

    def release(self):
        group = self.group()
        # In 0.5.0, an overtaken lease counts as one that was released.
        self.call("release", group, is_compared=self.overtaken.isdisjoint(self.open_in(group)))
        self.close(self.open_in(group))

    def remove(self):
        self.deleted_overtaken |= self.overtaken
        match self.pick("delete", "delete", "move_to_dead_letters", "cancel", "purge", "drop_dead_letters"):
            case "cancel":
                self.call("cancel", self.key(self.group()))
            case "purge":
                self.call("purge", self.group(), up_to=self.pick(None, self.seq()))
            case "drop_dead_letters":
                self.call("drop_dead_letters", [self.seq(), self.seq()])
            case name:
                self.call(name, self.pick(self.seq(), *list(self.open)[-3:]))

    def redrive(self):
        self.call("redrive", **self.pick({}, {"group_id": self.group()}, {"limit": 1}, {"seqs": [self.seq()]}))

    def replay(self):
        if "history" in self.features:
            since, until = self.clock.now - self.seconds(), self.clock.now + self.pick(0, 0, 2)
            times = {"since": datetime.fromtimestamp(since, UTC), "until": datetime.fromtimestamp(until, UTC)}
            self.call("replay", **self.pick({"group_id": self.group()}, {"prefix": "a"}), **times)

    def look(self):
        match self.random.randrange(8):
            case 0 | 1:
                self.call("stats")
            case 2:
                self.call("groups", state=self.pick(*STATES), order=self.pick(*ORDERS))
            case 3:
                self.call("peek", self.group())
            case 4:
                self.call("find", seq=self.pick(self.seq(), *list(self.open)[-3:]))
            case 5:
                self.call("find", self.key(self.group()), 10)
            case 6:
                self.call(self.pick("history", "dead_letters"), self.group(), limit=5)
            case 7:
                self.call("limits")

    def look_at_all(self):
        for name in ("stats", "limits", "dead_letters", "history"):
            self.call(name)
        for state in STATES:
            for order in ORDERS:
                self.call("groups", state=state, order=order)
        for group in self.groups:
            self.call("peek", group, 100)
        for seq in self.open:
            self.call("find", seq=seq)


def main(folder, seeds):
    """Play each game. Keep the file and the player as they were after the first half, and all results."""
    for seed in seeds:
        player, path = Player(seed), folder / f"{seed}.db"
        player.play_half(path)
        shutil.copy(path, folder / f"{seed}-half.db")
        (folder / f"{seed}-half.pickle").write_bytes(pickle.dumps(vars(player)))
        player.play_half(path)
        (folder / f"{seed}.pickle").write_bytes(pickle.dumps(player.results))
        path.unlink()
    print(rqfast.__file__)


if __name__ == "__main__":
    main(Path(sys.argv[1]), map(int, sys.argv[2:]))
