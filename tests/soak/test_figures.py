"""The figures of a soak and of the demo add up, also if a worker does not learn the result of an ack."""

import pytest

import rqfast
from rqfast.soak.checker import check
from rqfast.soak.coverage import measure_coverage, measure_rates
from rqfast.soak.journal import DONE, LOST, Journal, RunFolder
from rqfast.soak.recorder import Item, Recorder
from rqfast.soak.run import record_final_state
from rqfast.soak.timelines import QueueHistory
from tests.support.views import Clock


@pytest.fixture
def stall(tmp_path):
    """Five leases end and two are taken over. Then their first holder acknowledges all five, as the demo does."""
    clock, folder = Clock(), RunFolder(tmp_path)
    with rqfast.connect(tmp_path / "q.db", clock=clock) as queue, Journal(folder.journal("w")) as journal:
        recorder = Recorder("w", queue, journal)
        recorder.publish([Item(f"m{n}", f"g{n}", b"1") for n in range(5)], 1, dedup=False)
        _, ended = recorder.claim_many(600, 5, [])
        clock.advance(601)
        _, taken = recorder.claim_many(600, 2, [])
        assert recorder.claim_many(600, 5, ended) == (LOST, [])
        recorder.settle("ack_many", ended)

        def history():
            record_final_state(recorder, 60)
            return QueueHistory(folder.calls())

        yield queue, recorder, taken, history


def test_acks_next_to_a_lost_lease_count(stall):
    _, recorder, taken, history = stall
    assert recorder.settle("ack_many", taken) == DONE
    coverage, rates = measure_coverage(history()), measure_rates(history())
    assert coverage.messages == coverage.done == coverage.calls["ack"] == sum(rates.published) == sum(rates.done) == 5
    assert (coverage.leases, coverage.lapses, coverage.taken_over, coverage.orphans) == (7, 2, 2, 0)
    # The claim has named one lost lease, and its repetition both.
    assert coverage.refused == 3
    assert "lost" not in check(history()).counts


def test_the_ack_of_an_earlier_lease_hides_no_lost_message(stall):
    queue, _, taken, history = stall
    queue.ack_many(taken)  # The journal does not see this.
    assert (measure_coverage(history()).done, check(history()).counts["lost"]) == (3, 2)
