"""A worker warns if it takes over the groups of a paused subscription."""

import pytest

import rqfast
from tests.support.command import call

INBOX = rqfast.Inbox.describe("mails", id="id", fifo_group="g", locked_until="until", payload="body")
PREFIX = {"prefix": "mail/"}


def burst(url, subscriptions, queue=None):
    worker = rqfast.Worker(url, queue=queue)
    for name, selection in subscriptions.items():
        worker.subscriber(name=name, **selection)(repr)
    worker.run(burst=True)


@pytest.mark.parametrize(
    ("old", "new", "queue", "warnings"),
    [
        (PREFIX, {"new": PREFIX}, None, 1),
        (PREFIX, {"new": {"min_priority": 3}}, None, 1),
        ({"groups": [*"abcd", "mail/1"]}, {"new": PREFIX}, None, 1),
        ({"source": INBOX}, {"new": {"source": INBOX}}, None, 1),
        ({}, {"new": {"source": INBOX}}, None, 0),
        (PREFIX, {"new": {"prefix": "sms/"}}, None, 0),
        (PREFIX, {"new": PREFIX}, "other", 0),
        (PREFIX, {"old": PREFIX, "new": {}}, None, 0),
        (PREFIX, {"also paused": PREFIX}, None, 0),
    ],
)
def test_a_worker_warns_if_it_escapes_a_pause(tmp_path, caplog, old, new, queue, warnings):
    url = str(tmp_path / "q.db")
    with rqfast.connect(url) as transport:
        rqfast.Database(transport).execute("CREATE TABLE mails(id INTEGER PRIMARY KEY, g TEXT, until REAL, body TEXT)")
    burst(url, {"old": old})
    for name in ("old", "also paused"):
        assert call("pause", "--subscription", name, "--url", url).ok
    burst(url, new, queue)
    assert sum("although the paused subscription 'old'" in text for text in caplog.messages) == warnings
