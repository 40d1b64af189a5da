"""A blocking call that is alone in a file waits for nothing."""

import threading
import time

import rqfast


def test_calls_in_an_unlocked_file_do_not_sleep(tmp_path, monkeypatch):
    """Even a sleep of zero seconds takes a sixth of a publish on Linux."""
    sleepers, sleep = [], time.sleep

    def noting(seconds):
        sleepers.append(threading.current_thread())
        sleep(seconds)

    with rqfast.connect(tmp_path / "queue.db") as queue:
        monkeypatch.setattr(time, "sleep", noting)
        for number in range(10):
            queue.publish("g", number)
            queue.ack(queue.claim())
        assert threading.current_thread() not in sleepers
