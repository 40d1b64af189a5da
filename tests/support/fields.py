"""A message with every field set, and the checks that a claim or a read has returned them all.

Add a new field to `PUBLISHED`. Each lease and stored message must then have it, unless `ONLY_FOR_PUBLISH` lists it.
"""

from rqfast._core import has_expired

# No value is a default, and no two are equal. So a field that is dropped or swapped shows.
PUBLISHED = {
    "event": {"total": 12},
    "priority": 3,
    "delay": 5.25,
    "rank": -7,
    "headers": {"trace": "t-1"},
    "dedup_id": "request-1",
    "key": "order-1",
    "if_waiting": "skip",
    "expires": 900.5,
}
# These say how to publish. Only the due time and the expiry remain of them.
ONLY_FOR_PUBLISH = {"delay", "dedup_id", "if_waiting", "expires"}
KEPT = [name for name in PUBLISHED if name not in ONLY_FOR_PUBLISH]


def fields_of(n):
    """Return the fields of the nth message. `dedup_id` and `if_waiting` exclude each other, so they take turns."""
    return PUBLISHED | {"key": f"order-{n}", "dedup_id": f"request-{n}"} | {"dedup_id" if n % 2 else "if_waiting": None}


def publish_all(view, clock, groups, delay=PUBLISHED["delay"]):
    """Publish a message to each group, and let it become due. Return the fields that each seq must come back with.

    A claim that must wake its group never takes the form of `sql/queue/lone.sql`. So that form needs `delay=0`.
    """
    expected = {}
    for n, group in enumerate(groups):
        fields = fields_of(n) | {"delay": delay}
        seq = view.publish(group, **fields)
        expected[seq] = {name: fields[name] for name in KEPT} | {"group_id": group, "published_at": clock.now}
    clock.advance(delay + 1)
    return expected


def check_fields(messages, expected):
    assert {one.seq: {name: getattr(one, name) for name in expected[one.seq]} for one in messages} == expected


def check_leases(leases, expected, clock):
    """Check all messages. This advances the clock, because a lease shows the expiry of its message only by expiring."""
    check_fields(leases, expected)
    assert {lease.attempts for lease in leases} == {1} and all(lease.fence > 0 for lease in leases)
    clock.advance(PUBLISHED["expires"] - 2)
    assert not any(map(has_expired, leases))
    clock.advance(2)
    assert all(map(has_expired, leases))
