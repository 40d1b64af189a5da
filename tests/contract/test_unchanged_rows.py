"""The row of a message is written once and deleted once, so a large event costs no later call anything."""

import os

from rqfast import Message


def test_no_call_changes_the_row_of_a_message(q, clock):
    view = q.open(clock=clock)
    view.keep_history(600)
    messages = q.table("messages")
    q.execute(f"CREATE TRIGGER {messages}_fixed BEFORE UPDATE ON {messages} BEGIN SELECT RAISE(ABORT,'changed'); END")
    view.publish_many([Message("g", "x" * 40_000, key=f"{n}", expires=100) for n in range(3)])
    view.publish("g", "skipped", key="0", if_waiting="skip", expires=100)
    view.nack(view.claim("w"))
    view.nack(view.claim("w"), 5)
    clock.advance(6)
    view.defer(view.claim("w"), 1)
    view.extend(view.claim_run("w", 10, 5)[0], 20)
    clock.advance(30)
    view.claim_run("w", 10, 5)
    assert view.release("g")
    view.dead_letter(view.claim("w"), "why")
    assert view.redrive() == 1
    clock.advance(100)
    assert [lease.attempts for lease in view.claim_run("w", 10, 5)] == [1, 3, 5]


def test_a_claim_and_a_nack_do_not_write_the_event_again(embedded_q):
    view = embedded_q.open()
    view.publish("g", os.urandom(500_000).hex())
    log = embedded_q.url.removeprefix("sqlite:///") + "-wal"
    before = os.path.getsize(log)
    view.nack(view.claim("w"))
    assert before > 500_000 and os.path.getsize(log) - before < 100_000
