"""Publishes an input, and returns what became of it."""

import pytest

import rqfast


def stored(source, **options):
    """Return the group and the JSON text of each message, in the order of the input."""
    with rqfast.connect(":memory:") as queue:
        ids = queue.publish_many(source, **options)
        groups = [group.group_id for group in queue.groups(limit=1000)]
        found = {one.seq: (one.group_id, one.raw) for group in groups for one in queue.peek(group, 10_000)}
    assert len(found) == len(ids)
    return [found[seq] for seq in ids]


def refusal(source, stored_before=0, **options):
    """Return the text of the error, after a check that the rows before the bad one are stored."""
    with rqfast.connect(":memory:") as queue:
        with pytest.raises(rqfast.PublishIncomplete) as caught:
            queue.publish_many(source, **options)
        assert caught.value.index == queue.stats().messages == stored_before
    return str(caught.value)
