"""Checks that the model finds mistakes. Each mutant is the project's SQL with some text replaced.

They include the mistakes of the first prototype.

One mistake has its own test at the end: settlements that check the lease again instead of using the stored verdict. It
shows only if one batch extends a run and parks a message of it, which the batcher never does.
"""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing

import orjson
import pytest
from hypothesis import seed

from rqfast._core import EXTEND
from rqfast.sql import Statements

from .driver import drive
from .edits import Edit
from .machine import QueueMachine
from .plans import ANSWERED, EXTRAS, GROUPS, OPERATIONS, REPLY_LOST, SETTLEMENTS, Done, Op, Plan, Pub, Take
from .shrinking import run_machine
from .stores import Store
from .world import World

Habits = dict[str, object]

SEEDS = range(40)
STEPS = 250


def is_first(notices):
    """Let an ack of a run notice the first message k only under this condition."""
    return f"SELECT ifnull((SELECT k.seq FROM rqfast_5_places k WHERE k.seq=leased AND ({notices})),NEW.seq) FROM"


# The histories that find these mutants soonest. They are only tried first, so changes of the model do not break them.
FIRST_SEEDS = {
    "redrive of chosen ones ignores the group": 43,
    "dead letters forget the priority": 42,
    "redrive takes the largest seqs first": 42,
    "a known dedup id refuses bundles of others": 39,
    "skip replaces the event": 36,
    "a message that has expired waits": 1,
    "delete takes what is in work": 32,
    "steps of a dropped dead letter stay": 31,
    "dropping dead letters keeps the dedup ids": 27,
    "release ends live leases only": 26,
    "claims of some groups do not test live leases": 24,
    "acks of a run in one list in any order": 23,
    "of two extensions of a run the first counts": 22,
    "a sleep is over at once": 20,
    "claims of a min_priority do not test live leases": 20,
    "settlements of a run that has ended": 20,
    "tidying leaves what is held back": 20,
    "acks of a run, but for the one that is out of order": 19,
    "claims of some groups do not test the due time": 15,
    "delete leaves what is parked": 18,
    "dead letters stay in the queue": 17,
    "redrive ignores the limit": 17,
    "acks of a run see nothing before them of a smaller rank": 16,
    "claims do not test the due time": 15,
    "a claim of a min_priority ignores the pause of the queue": 14,
    "a look at a prefix sees what is held back": 14,
    "a replaced event keeps its headers": 13,
    "a full publish leaves the priority of a paused group": 12,
    "a look at a list says too late when to look again": 12,
    "seqs go on from 1 when the queue is empty": 12,
    "a lost ack refuses bundles of others": 3,
    "a bundle commits although one of its acks is lost": 10,
    "the hint tells the lowest priority": 10,
    "a claim of a min_priority takes the highest one first": 9,
    "a claim of min_priority 2 takes groups of 1": 3,
    "a plain publish leaves the priority of a paused group": 9,
    "a claimed message expires if its attempt does not count": 4,
    "a paused group has the priority 0 before it has a message": 8,
    "release counts parkings that are over": 10,
    "messages of a lost ack take their dedup id": 7,
    "the statements of a lost dead letter run": 7,
    "a dead letter of a run gives back the rest": 6,
    "a single ack does not test the lease": 6,
    "the verdict on dead letters is not obeyed": 6,
    "LIMIT before the test of live leases": 15,
    "a claim of a prefix ignores the min_priority": 5,
    "a look sees groups that are held back": 5,
    "cancel takes what is in work": 5,
    "drop takes others along": 5,
    "redrive takes the lowest priority": 5,
    "LIMIT before the test of the head's due time": 4,
    "LIMIT before the test of the pause": 4,
    "a group of a run has no row": 4,
    "a group row for a publish that dedup suppressed": 4,
    "a message that was claimed expires": 4,
    "a message waits that a known dedup id has suppressed": 4,
    "a single publish leaves ready_at as it was": 4,
    "a single publish leaves the priority of a paused group": 4,
    "an empty group stays": 4,
    "an operator buries what is in work": 5,
    "claims of some groups do not test the pause": 4,
    "delete says yes of what is in work": 4,
    "parking does not hold the group back": 4,
    "redrive leaves ready_at as it was": 4,
    "the same declaration starts again": 4,
    "a buried message forgets its attempts": 3,
    "a request can be applied twice": 3,
    "a running message waits": 3,
    "an earlier request can be applied late": 3,
    "a bundle is refused whatever its acks say": 2,
    "a claim of a prefix takes what comes after": 2,
    "a retry that does not count costs an attempt": 2,
    "a single message has no due time": 2,
    "a single publish leaves the time as it was": 2,
    "acks of a run that has ended": 2,
    "plain messages have no due time": 2,
    "purge of a group keeps the dedup ids": 2,
    "purge of the queue forgets the dedup ids of what is in work": 2,
    "purge of the queue keeps the dedup ids": 2,
    "purge of the queue takes what is in work": 2,
    "redrive makes no group": 2,
    "release counts what is left of a run that has ended": 2,
    "the group of a single message goes before those that have waited": 2,
    "time runs backwards with a single publish": 2,
    "a claim ignores the pause of the queue": 1,
    "a claim takes the latest groups": 1,
    "a former holder can finish what waits again": 1,
    "a lease given back costs an attempt": 1,
    "a look misses groups whose lease has lapsed": 1,
    "claims do not test live leases": 1,
    "delete keeps the dedup id": 1,
    "read again, a claim has more": 1,
    "release costs an attempt": 1,
    "the head ignores the due time": 1,
    "the head ignores the rank": 1,
    "the next timer is never an expiry": 1,
    "tidying of a min_priority takes claimable groups along": 1,
    "two messages of a request do not see each other": 1,
    "plain messages get their seqs by group": 16,
    "a claim leaves the turn as it was": 1,
    "claims test only parkings": 1,
    "a run stays when its group is claimed again": 1,
    "a nack cuts a run without the rank": 1,
    "settling makes a group claimable whatever its head says": 4,
    "ready_at ignores the end of a parking": 2,
    "two claims of a request take one message": 5,
    "a claim takes groups that another one holds": 4,
    "an old publisher's message leaves ready_at as it was": 3,
    "an old publisher's message is never the head": 3,
    "a single publish leaves the head as it was": 14,
    "two claims of a request in a file take one message": 4,
}

T = "(SELECT t FROM rqfast_5_state)"
DUE = f" AND g.head_due<={T}"
LIVE = (
    f" AND NOT (g.lease_end>={T} IS 1 OR EXISTS(SELECT 1 FROM rqfast_5_notes INDEXED BY rqfast_5_n_parked "
    f"WHERE parked_until>={T} AND group_id=g.group_id))"
)
SAME_LEASE = "token=holder.key"
TWO_LISTS = "token IN (SELECT t.key FROM json_each(?3) t)"
GOING = "(SELECT 1-paused FROM rqfast_5_state)"
ANY = f"IN (SELECT id FROM (SELECT turn, r, id FROM rqfast_5_any ORDER BY turn, r LIMIT ?1*{GOING}))"
READY = re.compile(r"iif\(paused,9e15,coalesce\(.*?LIMIT 1\),8e15\)\)")
NEW_HEAD = re.compile(r"\(head,head_due\)=\(.*? LIMIT 1\)")
OBEYS = re.compile(r"j\.key NOT IN \(.*?=\?2\)\)\)")
ALSO_RUNNING = "rqfast_5_idle", "rqfast_5_messages"


# Mistakes of the first prototype.
OLD: dict[str, list[Edit]] = {
    "acks: seq and token tested by two lists": [Edit("ack_verdict", SAME_LEASE, TWO_LISTS)],
    "settling makes a group claimable whatever its head says": [Edit("groups_free", READY, "0")],
    "LIMIT before the test of the head's due time": [
        Edit("any", DUE, ""),
        Edit("claim_any", ANY, f"{ANY} AND head_due<={T}"),
    ],
    "LIMIT before the test of live leases": [
        Edit("any", LIVE, ""),
        Edit("claim_any", ANY, ANY + LIVE.replace("g.", "rqfast_5_groups.")),
    ],
    "LIMIT before the test of the pause": [
        Edit("any", " AND g.paused=0", ""),
        Edit("claim_any", ANY, ANY + " AND paused=0"),
    ],
    "a group row for a publish that dedup suppressed": [
        Edit("publish_full_groups", re.compile(r"WHERE EXISTS\(.*?\) ON"), "WHERE 1 ON"),
    ],
    "a publish leaves ready_at as it was": [Edit("publish_groups", "iif(paused OR ", "iif(1 OR ")],
    "extend is accepted though the group has gone on": [Edit("unextendable", f"lease_end<{T}", "lease_end<0")],
    "groups whose lease has lapsed are never marked claimable": [
        Edit("wake_due", f"f.ready_at<={T}", "f.ready_at<1"),
    ],
    "claims do not test live leases": [Edit("any", LIVE, "")],
    "claims of a min_priority do not test live leases": [Edit("high", LIVE, "")],
    "claims do not test the due time": [Edit("any", DUE, "")],
    "claims of a min_priority do not test the due time": [Edit("high", DUE, "")],
}

# Other mistakes in the statements.
NEW: dict[str, list[Edit]] = {
    "a request can be applied twice": [
        Edit("lane_step", re.compile("CASE WHEN .*? END"), "?2"),
    ],
    "an earlier request can be applied late": [
        Edit("lane_step", "=?2-1 THEN", "<>?2 THEN"),
    ],
    "the verdict on acks is not obeyed": [
        Edit("ack_delete", re.compile(r"key NOT IN \(SELECT value FROM .*?=\?2\)\)\)"), "?2=?2"),
    ],
    "the verdict on settlements is not obeyed": [Edit("settle_back", OBEYS, "?2=?2")],
    "the verdict on dead letters is not obeyed": [Edit("settle_dead", OBEYS, "?2=?2")],
    "dead letters stay in the queue": [Edit("burying_do", "WHERE seq=NEW.seq; END", "WHERE 0; END")],
    "dead letters forget the priority": [Edit("burying_do", "max(priority,0)", "0")],
    "the group is not part of a lease": [
        Edit("settle_verdict", "token=j.value->>1 AND group_id=j.value->>2", "token IS NOT NULL")
    ],
    "a lease given back costs an attempt": [
        Edit("giving_back_do", "attempts+((NEW.action<>6", "attempts+((1"),
        Edit("giving_back_do", "WHERE NEW.action<>6", "WHERE 1"),
    ],
    "parking does not hold the group back": [Edit("giving_back_do", "NEW.action=2", "0")],
    "deferring keeps the place": [Edit("giving_back_do", "NEW.action=3", "0")],
    "a claim leaves the turn as it was": [Edit("claim_any", "t+?2,turn", "t+?2,rqfast_5_groups.turn")],
    "a claim costs no attempt": [Edit("claimed", "1+ifnull(attempts", "ifnull(attempts")],
    "a claim takes the latest groups": [Edit("claim_any", "ORDER BY turn, r", "ORDER BY turn DESC, r")],
    "a claim of a min_priority takes the highest one first": [
        Edit("claim_high", "ORDER BY turn, r", "ORDER BY priority DESC, turn, r")
    ],
    "a claim of min_priority 2 takes groups of 1": [Edit("claim_high", "?4<=1", "?4<=2")],
    "the head ignores the rank": [Edit("publish_ready", "k.rank,k.due,k.seq", "k.due,k.seq")],
    "the head ignores the due time": [Edit("groups_free", "k.rank,k.due,k.seq", "k.rank,k.seq")],
    "a new group goes before those that have waited": [Edit("clock_step", "fresh=turn-1", "fresh=0")],
    "a new group goes after the group served last": [Edit("clock_step", "fresh=turn-1", "fresh=turn+1")],
    "time can run backwards": [Edit("clock_step", "max(t+?3,?1)", "max(?3,?1)")],
    "time stands still when a message is deferred": [Edit("clock_step", "t+?3", "t+?3*0")],
    "plain messages have no due time": [Edit("publish_plain", f"value, {T}, {T}", f"value, 0, {T}")],
    "plain messages get their seqs by group": [Edit("publish_plain", "json_each(?1)", "json_each(?1) ORDER BY key")],
    "the verdict on acks names no position": [Edit("ack_verdict", "SELECT j.key+0", "SELECT ''||j.key")],
    "a claim mixes up its packed fields": [
        Edit("claimed", 'rank,headers,"key",1+ifnull(attempts,0)', '1+ifnull(attempts,0),headers,"key",rank')
    ],
    "delays are ignored": [Edit("publish_full", f"{T}+(value->>3)", T)],
    "seqs go on from 1 when the queue is empty": [
        Edit(
            "lane_step_publishing",
            "SELECT seq FROM sqlite_sequence WHERE name='rqfast_5_messages'",
            "SELECT max(seq) FROM rqfast_5_messages",
        ),
    ],
    "a dedup id that stands is published again": [
        Edit("publish_full", re.compile(r"value->>5 IS NULL OR .*"), "1)"),
    ],
    "a dedup id takes the seq of its last publish": [
        Edit("dedup_take", f" WHERE rqfast_5_dedup.until<={T}", ""),
    ],
    "dedup ids never end": [Edit("dedup_prune", "d.until<=", "d.until<0 AND d.until<=")],
    "a paused group goes when it is empty": [Edit("groups_free", "iif(paused,9e15", "iif(paused,8e15")],
    "an empty group stays": [Edit("groups_drain", "8e15", "7e15")],
    "ready_at ignores live leases' end": [Edit("publish_ready", "THEN lease_end", "THEN lease_end+1")],
    "ready_at ignores the end of a parking": [Edit("groups_free", "max(parked_until)", "max(parked_until)+1")],
    "ready_at is that of the last message": [
        Edit("groups_free", "k.rank,k.due,k.seq LIMIT 1),8e15", "k.rank DESC,k.due DESC,k.seq DESC LIMIT 1),8e15")
    ],
    "tidying takes claimable groups along": [Edit("tidy", "7e15*(waits_for NOTNULL)", "7e15")],
    "tidying of a min_priority takes claimable groups along": [
        Edit("tidy_high", "7e15*(waits_for NOTNULL)", "7e15"),
    ],
    "tidying leaves what is held back": [Edit("tidy", "WHERE ready_at=0", "WHERE ready_at=0 AND turn<0")],
    "the hint misses groups of priority 0": [Edit("outcome", "g.ready_at=0", "g.ready_at=0 AND g.priority>0")],
    "two claims of a request take one message": [Edit("claim_heads", "token=?1", "?1=?1")],
    "two claims of a request in a file take one message": [Edit("claim_select", "token=?1", "?1=?1")],
    "a claim takes groups that another one holds": [
        Edit("claim_select", f"until={T}+?2 AND token=?1", "?1<>?2 AND token IS NOT NULL")
    ],
    "the hint tells the lowest priority": [Edit("outcome_high", "g.priority DESC", "g.priority")],
    "a look misses groups whose lease has lapsed": [
        Edit("look", "g.ready_at<>0 AND g.ready_at<=", "g.ready_at<>0 AND g.ready_at<=-"),
    ],
    "a look sees groups that are held back": [
        Edit("look_high", re.compile(r"(?<=lease_end>=)|(?<=parked_until>=)"), "9e15+")
    ],
    "a look of a min_priority misses the highest": [
        Edit("look_high", "g.priority<>0", "g.priority<>0 AND g.priority<4")
    ],
    "a look says too late when to look again": [Edit("look", "SELECT min(ready_at)", "SELECT max(ready_at)")],
}
# Mistakes in the triggers for the publishers of harel.
BESIDE: dict[str, list[Edit]] = {
    "an old publisher's message has no due time": [Edit("harel_publish", T, "0")],
    "an old publisher's message leaves ready_at as it was": [Edit("harel_publish", "paused*ready_at", "ready_at")],
    "an old publisher's message is never the head": [Edit("harel_publish", NEW_HEAD, "head=head")],
    "claims test only parkings": [Edit("any", f"g.lease_end>={T} IS 1 OR ", "")],
    "an old publisher's group has no turn": [Edit("harel_group", ")-1", ")*0")],
}
# Mistakes in admin operations.
OPERATE: dict[str, list[Edit]] = {
    "a claim ignores the pause of the queue": [Edit("claim_any", GOING, "1")],
    "a claim of a min_priority ignores the pause of the queue": [Edit("claim_high", GOING, "1")],
    "a look finds work in a paused queue": [Edit("look", GOING, "1")],
    "the hint says work in a paused queue": [Edit("operate_outcome", "iif(paused,", "iif(0,")],
    "a paused group has the priority 0 before it has a message": [Edit("pause_group", "-1", "0")],
    "a plain publish leaves the priority of a paused group": [
        Edit("publish_groups", "iif(priority<0,excluded.priority,priority)", "priority"),
    ],
    "a full publish leaves the priority of a paused group": [
        Edit("publish_full_groups", re.compile("DO UPDATE SET .*"), "DO NOTHING"),
    ],
    "pause leaves a group marked claimable for ever": [Edit("pause_group", "paused=1, ready_at=9e15", "ready_at=9e15")],
    "a resumed group stays held back": [Edit("refreshing_do", "ready_at=CASE", "ready_at=ready_at+0*CASE")],
    "a resumed group without a message stays": [Edit("operate_drain", "8e15", "7e15")],
    "resume ends all pauses": [
        Edit("resume_group", "WHERE group_id IN (SELECT value FROM json_each(?2))", "WHERE ?2=?2")
    ],
    "release costs an attempt": [
        Edit("release_parked", re.compile(" INDEXED BY .* AND "), " SET parked_until=NULL,attempts=attempts+1 WHERE ")
    ],
    "release ends live leases only": [Edit("release", "WHERE group_id", f"WHERE lease_end>={T} AND group_id")],
    "release counts parkings that are over": [Edit("release_count", f"parked_until>={T}", "parked_until>=0")],
    "delete takes what is in work": [Edit("delete", *ALSO_RUNNING)],
    "delete leaves what is parked": [
        Edit("delete", "seq=?3", f"seq=?3 AND seq NOT IN (SELECT seq FROM rqfast_5_notes WHERE parked_until>={T})")
    ],
    "delete says yes of what is in work": [Edit("delete_count", *ALSO_RUNNING)],
    "purge of a group takes what is in work": [Edit("purge_group", *ALSO_RUNNING)],
    "purge of a group forgets the rank": [Edit("purge_group", "group_id,rank,due", "group_id,due")],
    "purge of a group stops after a step": [Edit("purge_group_count", "iif(count(*)=?6,max(seq),NULL)", "NULL")],
    "purge of the queue takes what is in work": [Edit("purge_queue", *ALSO_RUNNING)],
    "delete keeps the dedup id": [Edit("delete_forget", "seq=?3", "seq=?3+1")],
    "purge of a group keeps the dedup ids": [Edit("purge_group_forget", "group_id=?2->>0", "group_id=?2")],
    "purge of the queue keeps the dedup ids": [Edit("purge_queue_forget", "SELECT seq", "SELECT seq+1")],
    "dropping dead letters keeps the dedup ids": [Edit("drop_forget", "SELECT seq", "SELECT seq+1")],
    "purge of the queue forgets the dedup ids of what is in work": [Edit("purge_queue_forget", *ALSO_RUNNING)],
    "purge of the queue ends at a step full of work": [
        Edit("purge_queue_step", "iif(count(*)=?6,max(seq),NULL)", "NULL"),
    ],
    "redrive counts on the attempts": [
        Edit("redrive_notes", "outside) SELECT ", "outside,attempts) SELECT "),
        Edit("redrive_notes", "expires,run FROM", "expires,run,attempts FROM"),
        Edit("redrive_notes", "d.error,", "d.error,d.attempts,"),
    ],
    "redrive makes messages due now": [Edit("redrive_insert", ",d.due", f",{T}")],
    "redrive gives new seqs": [
        Edit("redrive_insert", "(seq,group_id", "(group_id"),
        Edit("redrive_insert", "SELECT d.seq,", "SELECT "),
    ],
    "redrive leaves the dead letters": [Edit("redrive_delete", "WHERE seq IN", "WHERE 0 AND seq IN")],
    "redrive makes no group": [Edit("redrive_groups", "WHERE 1 GROUP", "WHERE 0 GROUP")],
    "redrive takes the lowest priority": [Edit("redrive_groups", "max(d.priority)", "min(d.priority)")],
    "redrive leaves ready_at as it was": [Edit("redrive_ready", "SELECT DISTINCT ", "SELECT DISTINCT '.'||")],
    "redrive of chosen ones ignores the group": [Edit("redrive_pick_seqs", "?2 IS NULL OR", "1 OR")],
    "redrive ignores the limit": [Edit("redrive_pick_all", "LIMIT ?6", "LIMIT 1000")],
    "redrive takes the largest seqs first": [Edit("redrive_pick_all", "ORDER BY d.seq", "ORDER BY d.seq DESC")],
    "an operator buries what is in work": [Edit("dead_letter", *ALSO_RUNNING)],
    "a buried message forgets its attempts": [Edit("burying_do", "SELECT attempts", "SELECT 0")],
    "drop takes others along": [Edit("drop", "AND seq IN", "AND 1 OR seq IN")],
}
# Mistakes in timers.
SAME_RUN = "(j.value->>1 IS NULL OR s.next_at=j.value->>1 AND s.paused=0)"
TIMERS: dict[str, list[Edit]] = {
    "two clients publish the same run": [Edit("timer_publish", SAME_RUN, "1")],
    "a paused schedule runs": [Edit("timer_publish", " AND s.paused=0", "")],
    "a run is due when it is published": [Edit("timer_publish", "r.value->>1", T)],
    "a run leaves the schedule as it was": [Edit("timer_step", "next_at=ifnull(n,next_at)", "next_at=next_at")],
    "a group of a run has no row": [Edit("timer_new_groups", "WHERE 1", "WHERE 0")],
    "a new declaration skips a run that is due": [Edit("schedule", f"next_at<={T} OR ", "")],
    "the same declaration starts again": [Edit("schedule", re.compile(r" OR ?\(rule.*?,next_at,"), ",next_at,")],
    "missed runs pile up": [Edit("timer_missed", "w.attempts=0", "w.attempts<0")],
    "the next timer is never a schedule": [Edit("timer_next", "WHERE paused=0", "WHERE 0")],
    "the next timer is never an expiry": [
        Edit("timer_next", "expires IS NOT NULL", "expires IS NOT NULL AND expires<0")
    ],
    "a poll does not say that a timer is due": [Edit("look", re.compile(r"iif\(next_timer<=.*?,0,"), "iif(0,0,")],
    "a reply does not say that a timer is due": [Edit("outcome", "1024*", "0*")],
    "a message that was claimed expires": [Edit("expire", "NOT was_claimed", "1")],
    "an expired message is lost": [
        Edit("expire", re.compile("rqfast_5_burying .*?error"), "rqfast_5_removing SELECT seq")
    ],
}
# Mistakes in runs.
RUNS: dict[str, list[Edit]] = {
    "a run takes what is not due": [Edit("run_pick", "is_early OR ", "")],
    "a run continues past a message that is not due": [Edit("run_pick", "iif(e,9e15,", "iif(e,0,")],
    "a run takes one message more": [Edit("run_pick", "LIMIT min(", "LIMIT 1+min(")],
    "a run ignores the rank": [Edit("run_pick", "rank,due,seq LIMIT", "due,seq LIMIT")],
    "a run costs no attempt": [Edit("queued", "ifnull(n.attempts,0)+", "ifnull(n.attempts,0)+(newest ISNULL)*")],
    "a run takes what another claim of its request took": [Edit("run_pick", "AND token=?1", "AND token IS NOT NULL")],
    "a run takes a group that was served before": [
        Edit("run_pick", f"ready_at={T}+?2 AND token=?1", "token IS NOT NULL")
    ],
    "the lease of a run never ends": [Edit("run_pick", "is_whole=1", "is_whole=1,lease_end=9e15")],
    "a run does not say in what order it comes": [Edit("run_texts", "ORDER BY k.rank,k.due,k.seq", "ORDER BY k.seq")],
    "acks of a run in any order": [Edit("removing_first_do", "SELECT leased FROM", "SELECT NEW.seq FROM")],
    "acks of a run, but for the one that is out of order": [
        Edit("run_ack_order", "SELECT key FROM json_each(?1)", "SELECT min(key) AS key FROM json_each(?1)"),
        Edit("run_ack_order", "seq=j.value))", "seq=j.value) HAVING count(*))"),
    ],
    "acks of a run follow one another, whatever is before them": [
        Edit("removing_first_do", "ORDER BY k.rank,k.due,k.seq", "ORDER BY k.rank DESC,k.due DESC,k.seq DESC")
    ],
    "acks of a run in one list in any order": [Edit("run_ack_delete", "ORDER BY key", "ORDER BY value")],
    "acks of a run see nothing before them that is due at the same time": [
        Edit("removing_first_do", "SELECT leased FROM", is_first("(k.rank,k.due)<(NEW.rank,NEW.due)"))
    ],
    "acks of a run see nothing before them that is due before": [
        Edit("removing_first_do", "SELECT leased FROM", is_first("k.rank<NEW.rank OR k.due=NEW.due"))
    ],
    "acks of a run see nothing before them of a smaller rank": [
        Edit("removing_first_do", "SELECT leased FROM", is_first("k.rank=NEW.rank"))
    ],
    "an ack that is out of order counts as lost": [Edit("run_ack_order", " UNION ALL SELECT -1-key FROM early", "")],
    "an ack next to those of a run deletes nothing": [
        Edit("removing_first_do", "SELECT leased FROM", "SELECT leased+0*newest FROM")
    ],
    "acks of a run that has ended": [Edit("run_ack_verdict", "j.value AND token=holder.key", "j.value")],
    "settlements of a run that has ended": [
        Edit("run_settle_verdict", "token=j.value->>1", "(token=j.value->>1 OR j.value->>1 GLOB '*+*')")
    ],
    "a nack of a run gives back nothing else": [Edit("run_cut", "IN (1,2,3,6)", "IN (2,3,6)")],
    "a parking in a run gives back nothing else": [Edit("run_cut", "IN (1,2,3,6)", "IN (1,3,6)")],
    "a deferral in a run gives back nothing else": [Edit("run_cut", "IN (1,2,3,6)", "IN (1,2,6)")],
    "a dead letter of a run gives back the rest": [
        Edit(
            "burying_do",
            "DELETE FROM",
            "INSERT INTO rqfast_5_cutting SELECT group_id,rank,due,seq FROM rqfast_5_dead WHERE seq=NEW.seq;"
            "DELETE FROM",
        )
    ],
    "what a nack of a run gives back has cost an attempt": [
        Edit("cutting_do", "SET started=", "SET attempts=attempts+1,started=")
    ],
    "a nack of a run gives an attempt back twice": [Edit("giving_back_do", " AND NEW.is_held),", "),")],
    "a nack of a run gives back what is before": [Edit("cutting_do", "last_rank=NEW.rank", "last_rank=NEW.rank-1")],
    "a lost nack of a run gives back the rest": [Edit("run_cut", OBEYS, "?2=?2")],
    "one of a run is extended": [
        Edit("renewing_do", "lease_end=NEW.until", "lease_end=iif(newest,lease_end,NEW.until)")
    ],
    "of two extensions of a run the first counts": [Edit("settle_extend", "ORDER BY j.key", "ORDER BY j.key DESC")],
    "a lost extension extends the run": [Edit("settle_extend", OBEYS, "?2=?2")],
    "what is parked of a run keeps it from being extended": [
        Edit("unextendable", f"lease_end<{T}", f"(lease_end<{T} OR newest)"),
        Edit("unextendable", f"g.lease_end>={T} IS 1 OR ", ""),
    ],
    "release counts what is left of a run that has ended": [
        Edit("leases", "iif(newest,", "iif(last_seq,"),
        Edit("leases", "g.newest IS NOT NULL AND ", ""),
        Edit("leases", " AND k.seq<=g.newest", ""),
    ],
    "release counts a run as one message": [Edit("release_count", "total(messages)", "count(*)")],
}
# Mistakes in claims with a filter.
KEPT = re.compile(r"\(value->>6 IS NULL OR .*?=\?2\)\)\)\)")
SOME_LIST = "id IN (SELECT value FROM json_each(?3))"
SOME_PREFIX = "id>=?3->>0 AND id<?3->>1"
AMONG: dict[str, list[Edit]] = {
    "a claim of a list takes others": [Edit("claim_list", SOME_LIST, "?3=?3")],
    "a claim of a list ignores the min_priority": [Edit("claim_list", "priority>=?4", "?4=?4")],
    "a claim of a list takes the latest": [Edit("claim_list", "ORDER BY turn, r", "ORDER BY turn DESC, r")],
    "a claim of a list goes on in a paused queue": [Edit("claim_list", GOING, "1")],
    "a claim of a prefix takes what comes after": [Edit("claim_prefix", SOME_PREFIX, "id>=?3->>0")],
    "a claim of a prefix takes what comes before": [Edit("claim_prefix", SOME_PREFIX, "id<?3->>1")],
    "a claim of a prefix ignores the min_priority": [Edit("claim_prefix", "priority>=?4", "?4=?4")],
    "a claim of a prefix leaves the turn as it was": [Edit("claim_prefix", "t+?2,turn", "t+?2,rqfast_5_groups.turn")],
    "claims of some groups do not test live leases": [Edit("named", LIVE, "")],
    "claims of some groups do not test the due time": [Edit("named", DUE, "")],
    "claims of some groups do not test the pause": [Edit("named", " AND g.paused=0", "")],
    "claims of some groups miss those whose time has come": [Edit("named", f"ready_at<={T}", "ready_at<-1")],
    "a look at a list sees others": [Edit("look_list", "IN (SELECT value FROM json_each(?3))", "<>?3")],
    "a look at a list finds work in a paused queue": [Edit("look_list", GOING, "1")],
    "a look at a list says too late when to look again": [Edit("look_list", "SELECT min(", "SELECT max(")],
    "a look at a prefix sees what comes after": [Edit("look_prefix", "AND g.group_id<?3->>1", "")],
    "a look at a prefix sees what is held back": [
        Edit("look_prefix", re.compile(r"(?<=lease_end>=)|(?<=parked_until>=)"), "9e15+")
    ],
}
# Mistakes in transactions of acks, messages and user statements, and in the errors of dead letters.
BOUND: dict[str, list[Edit]] = {
    "messages of a lost ack are published": [Edit("publish_full", KEPT, "?2=?2")],
    "messages of a lost ack take their dedup id": [Edit("dedup_take", KEPT, "?2=?2")],
    "a bundle commits although one of its acks is lost": [Edit("guard", "EXISTS", "0 AND EXISTS")],
    "a bundle is refused whatever its acks say": [Edit("guard", "EXISTS", "NOT EXISTS")],
    "a lost ack refuses bundles of others": [
        Edit("guard", "IN (SELECT value FROM json_each(?2))", "=a.value AND ?2<>''")
    ],
    "the statements of a lost dead letter run": [Edit("guard", "OR EXISTS", "OR 0 AND EXISTS")],
    "a lost dead letter refuses bundles of others": [
        Edit("guard", "IN (SELECT value FROM json_each(?3))", "=a.value AND ?3<>''")
    ],
    "a known dedup id refuses bundles of others": [
        Edit("dedup_guard", "j.value->>5 IN (SELECT value FROM json_each(?3))", "?3<>''")
    ],
    "what a message brings is done again with its dedup id": [Edit("dedup_guard", "<>base", "=base-9+")],
    "a message that brings something is never published": [Edit("dedup_guard", "<>base", ">=base")],
    "a refused bundle tells of acks that are not lost": [Edit("ack_lost", "WHERE NOT EXISTS", "WHERE 1 OR NOT EXISTS")],
    "a refused bundle tells of no ack": [Edit("ack_lost", "WHERE NOT EXISTS", "WHERE 0 AND NOT EXISTS")],
    "a dead letter forgets the error": [Edit("settle_dead", "value->4->>1", "NULL")],
    "a dead letter forgets the reason": [Edit("settle_dead", "value->4->>0", "''")],
}
# Mistakes in keys, expiry and retries that do not count.
KEYED: dict[str, list[Edit]] = {
    "a message is published although one with its key waits": [Edit("offered_do", "waiting>0", "waiting>9")],
    "a message of another group waits": [Edit("offered_do", " AND k.group_id=NEW.group_id", "")],
    "a running message waits": [Edit("offered_do", ",lease_end<NEW.published_at", ",1")],
    "a message that has expired waits": [Edit("offered_do", "n.attempts OR n.expires>NEW.published_at", "1")],
    "a message that was claimed and has expired does not wait": [Edit("offered_do", "n.attempts OR ", "")],
    "a claimed message expires if its attempt does not count": [
        Edit("giving_back_do", "iif(NEW.uncounted,NULL,expires)", "expires")
    ],
    "the first of several messages waits": [Edit("offered_do", "k.rank DESC,k.due DESC,k.seq DESC", "k.seq")],
    "two messages of a request do not see each other": [Edit("publish_waiting", "ORDER BY key", "ORDER BY key DESC")],
    "a message waits that a known dedup id has suppressed": [
        Edit("publish_waiting", "value->>5 IS NULL OR", "1 OR value->>5 IS NULL OR"),
    ],
    "skip replaces the event": [Edit("offered_do", "waiting=2", "waiting>0")],
    "replace skips": [Edit("offered_do", "waiting=2", "waiting>2")],
    "a replaced event keeps its headers": [Edit("offered_do", "headers=NEW.headers", "headers=headers")],
    "a replaced event keeps its attempts": [Edit("offered_do", "0,attempts", "attempts,attempts")],
    "a replaced event expires with the old one": [Edit("offered_do", "UPDATE SET expires=0,", "UPDATE SET ")],
    "a skip shortens the time": [Edit("offered_do", "32e9,0,expires)", "32e9,0,0*expires)")],
    "a former holder can finish what waits again": [
        Edit("offered_do", "+lease_end<NEW.published_at", "0"),
        Edit("offered_do", "AND token IS NOT NULL", "AND 0"),
    ],
    "a message expires before it is due": [Edit("publish_expires", "SELECT due", "SELECT published_at")],
    "the timer runs too late": [Edit("publish_timer", "next_timer>e", "next_timer<e")],
    "a retry that does not count costs an attempt": [
        Edit("giving_back_do", " AND NEW.uncounted IS NULL) AND", ") AND")
    ],
    "cancel takes what is in work": [Edit("cancel", *ALSO_RUNNING)],
    "cancel takes other keys": [Edit("cancel", "=?2->>0", ">=?2->>0")],
    "cancel ends after a step": [Edit("cancel_count", "iif(count(*)=?6,max(seq),NULL)", "NULL")],
    "cancel keeps the dedup ids": [Edit("cancel_forget", "SELECT seq", "SELECT seq+1")],
}
# Mistakes in the results that are read again after a lost reply.
AGAIN: dict[str, list[Edit]] = {
    "read again, a claim has more": [Edit("claim_read", "token=?1", "token>=?1")],
    "read again, a claim has nothing": [Edit("claim_read", "token=?1", "token=?1||'.'")],
    "read again, a run has nothing": [Edit("run_read", "BETWEEN ?1", "BETWEEN ?1||'~'")],
    "read again, a run does not say in what order it comes": [Edit("run_read", "expires,m.due", "expires,0.0")],
    "read again, a run has only its head": [Edit("run_read", "m.token IS NOT NULL", "m.seq=leased")],
    "read again, the rest of a run lacks its attempt": [Edit("run_read", ",attempts,", ",attempts-(seq<>leased),")],
    "read again, dedup ids have other seqs": [Edit("dedup_seqs_again", "SELECT d.seq", "SELECT d.seq+1")],
    "read again, no settlement is lost": [Edit("outcome_again", "json(lost_n)", "json('[]')")],
    "read again, no ack is lost": [Edit("outcome_again", "json(lost_a)", "json('[]')")],
    "dedup ids are told the seqs that they would have had": [
        Edit("dedup_seqs", re.compile(r"\(SELECT d\.seq FROM .*?\)"), "NULL"),
    ],
}
# Mistakes in the steps of handlers.
STEPS_SAVED: dict[str, list[Edit]] = {
    "steps of a handled message stay": [Edit("steps_drop", "WHEN NOT", "WHEN 0 AND NOT")],
    "steps of a message that dies are gone": [Edit("steps_drop", "WHEN NOT", "WHEN 1 OR NOT")],
    "steps of a dropped dead letter stay": [Edit("drop_steps", "SELECT seq", "SELECT seq+1")],
    "a step of a lost lease is saved": [Edit("guard", "OR EXISTS", "OR 0 AND EXISTS")],
    "a sleep is over at once": [Edit("sleep_save", "ifnull(parked_until,0)", T)],
}
# Mistakes in the short statements of single calls in a file.
SINGLE: dict[str, list[Edit]] = {
    "a single publish leaves the time as it was": [Edit("single_clock", "0.01", "9e15")],
    "time runs backwards with a single publish": [Edit("single_clock", "t<?1-0.01", "1")],
    "a single message has no due time": [Edit("single_publish", f"?2,{T},", "?2,0,")],
    "a single publish leaves ready_at as it was": [Edit("single_group", "iif(paused OR ", "iif(1 OR ")],
    "the group of a single message goes before those that have waited": [Edit("single_group", "turn-1", "1")],
    "a single publish leaves the priority of a paused group": [
        Edit("single_group", "iif(priority<0,excluded.priority,priority)", "priority"),
    ],
    "a single ack does not test the lease": [Edit("single_ack", "token=?2", "?2=?2")],
    "a single publish leaves the head as it was": [Edit("single_group", "head=excluded.head,", "")],
    "a single nack does not test the lease": [Edit("single_nack", "token=?2", "?2=?2")],
    "a single nack does not park": [Edit("single_nack", "+?4", "+0*?4")],
}
# Mistakes with the lease in the row of a group, and with the messages that it covers.
IS_EMPTY = " AND NOT EXISTS(SELECT 1 FROM rqfast_5_messages WHERE seq=leased)"
INTERRUPT = ",last_claimed_at=last_claimed_at"
LEASES: dict[str, list[Edit]] = {
    "a run stays when its group is claimed again": [Edit("claim_any", "newest=NULL,", "")],
    "an earlier lease stays when its group is claimed again": [
        Edit("claim_any", "t+?2,head FROM", "t+?2,ifnull(leased,head) FROM")
    ],
    "an interrupted attempt is forgotten": [Edit("interrupted", "OLD.group_id,1", "OLD.group_id,0")],
    "a second interrupted attempt is forgotten": [Edit("interrupted", "attempts+1", "attempts")],
    "the rest of an interrupted run loses its attempt": [Edit("interrupted", "k.seq<>OLD.leased", "0")],
    "the first of an interrupted run costs two attempts": [Edit("interrupted", " AND k.seq<>OLD.leased", "")],
    "an interruption notes the messages of the new lease": [
        Edit("interrupted", "SELECT OLD.leased", "SELECT OLD.head")
    ],
    "an operation that releases a lease forgets its attempt": [Edit("release", INTERRUPT, "")],
    "a publish with a key forgets the attempts of the lease that it ends": [Edit("offered_do", INTERRUPT, "")],
    "the rest of a run has no lease": [Edit("queued", "k.seq<=g.newest", "0")],
    "a run has no end": [Edit("queued", "(+g.last_rank,", "(9+g.last_rank,")],
    "a run gains what is published later": [Edit("queued", "k.seq<=g.newest", "g.newest")],
    "a run gains what is redriven": [Edit("queued", "n.outside=g.token OR ", "")],
    "a redriven message stays outside later runs": [Edit("queued", "n.outside=g.token", "n.outside NOTNULL")],
    "redrive does not note the run": [Edit("redrive_notes", "newest IS NOT NULL", "0")],
    "a run has what had expired": [Edit("run_texts", " OR n.attempts=0 AND n.expires<=g.last_claimed_at", "")],
    "a run lacks what was claimed before it expired": [Edit("run_texts", "n.attempts=0 AND ", "")],
    "a run loses what expires after its claim": [Edit("queued", "<=g.last_claimed_at", f"<={T}")],
    "ordered acks are never lost": [Edit("run_ack_verdict", "?4 AND EXISTS", "?4 OR EXISTS")],
    "ordered acks of a run that has lost messages are lost": [
        Edit("run_ack_verdict", "AND NOT EXISTS(", "AND NOT EXISTS(SELECT 1 WHERE NOT ?4 INTERSECT ")
    ],
    "ordered acks do not test the token": [Edit("run_ack_verdict", " AND token=holder.key AND newest", " AND newest")],
    "ordered acks of a run that is not whole": [Edit("run_ack_verdict", " AND is_whole", "")],
    "a run is whole after a settlement": [Edit("run_advance", ",is_whole=0", "")],
    "a run is whole after an operation": [Edit("refreshing_do", ",is_whole=0", "")],
    "lost acks of a run delete": [Edit("run_ack_delete", "key NOT IN", "1e6 NOT IN")],
    "acks out of order hide other lost acks": [Edit("run_ack_order", "json_each(lost_a)", "json_each('[]')")],
    "a run does not advance": [Edit("run_advance", "SET leased=", "SET is_whole=")],
    "a run leaves the head as it was": [Edit("run_advance", NEW_HEAD, "head=head")],
    "an operation does not advance a run": [Edit("refreshing_do", "NEW.group_id AND newest IS NOT NULL", "0")],
    "an operation leaves an empty lease": [Edit("refreshing_do", IS_EMPTY, " AND 0")],
    "an operation ends every lease": [Edit("refreshing_do", IS_EMPTY, "")],
    "a settlement ends a lease that is not empty": [Edit("groups_free", IS_EMPTY, "")],
    "a settlement leaves an empty lease": [Edit("groups_free", "token=NULL,lease_end=NULL,", "")],
    "of two nacks of a run the last cuts it": [Edit("cutting_do", re.compile(r" AND \(last_rank,.*?NEW\.seq\)"), "")],
    "a nack cuts a run without the due time": [Edit("cutting_do", "last_due=NEW.due,", "")],
    "a nack cuts a run without the rank": [Edit("cutting_do", "last_rank=NEW.rank,", "")],
    "a nack leaves its message in the run": [Edit("giving_back_do", "NEW.seq-1", "NEW.seq")],
    "a nack behind the cut moves it": [Edit("giving_back_do", " AND NEW.is_held;", ";")],
    "only the first of a run is held for a nack": [Edit("settle_back", "iif(newest,last_seq,leased)", "leased")],
    "a plain publish leaves the head as it was": [Edit("publish_groups", "head=excluded.head,", "")],
    "a plain publish leaves the due time of the head": [Edit("publish_groups", "head_due=excluded.head_due,", "")],
    "a deleted message leaves its place": [Edit("message_deleted", "ifnull((SELECT due", "ifnull((SELECT NULL")],
    "a deleted message leaves its notes": [Edit("message_deleted", "WHERE seq=OLD.seq;", "WHERE 0;")],
    "each run of a worker gets the whole limit": [Edit("run_pick", "?4/n", "?4+0*n")],
    "the runs of a worker ignore the depth": [Edit("run_pick", "ifnull(?3,", "ifnull(?3+99,")],
    "the run of a worker ends at each message that was claimed before": [
        Edit("run_choice", "attempts AND (", "attempts AND (1 OR ")
    ],
    "the runs of a worker have other tokens": [Edit("run_pick", "head||'+'", "head||'0+'")],
}


MUTANTS = OLD | NEW | BESIDE | OPERATE | TIMERS | RUNS | AMONG | BOUND | KEYED | AGAIN | STEPS_SAVED | SINGLE | LEASES

# Habits for mistakes that most histories do not reach.
CALM: Habits = {
    "behind": (0.0,), "dedup": 0.0, "meddling": 0.0, "fates": (ANSWERED,), "calls": (1, 2), "crowd": 25,
    "bundles": 0.0, "some": 0.0, "keys": 0.0, "workers": 0.0, "doubting": 0.0,
}  # fmt: skip
ACKS: Habits = CALM | {"settlements": SETTLEMENTS[:1]}
# A message that is not due is published ahead of one in work, whose lease then expires.
NOT_DUE: Habits = ACKS | {
    "groups": GROUPS[:4],
    "extras": ((0, 0.0, None), (-1, 30.0, None)),
    "pauses": (0.0, 1.0, 3.0, 10.0),
    "visibilities": (5.0,),
    "min_priorities": (0,),
}
OTHERS: Habits = ACKS | {"groups": GROUPS, "meddling": 0.3, "crowd": 6, "min_priorities": (0,), "pauses": (0.0,)}
LATE_ACKS: Habits = ACKS | {"calls": (4, 8), "pauses": (0.0, 1.0, 3.0), "visibilities": (1.0,)}
PLAIN: Habits = {"plain": 0.15}
OPERATOR: Habits = CALM | {"operating": 0.3, "operations": OPERATIONS, "groups": GROUPS[:3]}
BURIED: Habits = OPERATOR | {
    "settlements": (("dead", "why"), ("dead", "why"), ("ack", 0.0)),
    "operations": OPERATIONS[14:],
    "operating": 0.05,
}
RUNNING: Habits = CALM | {
    "runs": 0.9, "groups": GROUPS[:2], "crowd": 12, "operating": 0.0, "ties": 0.0, "calls": (1, 2, 4),
    "pauses": (0.0, 1.0),
}  # fmt: skip
PUT_OFF: Habits = RUNNING | {"settlements": tuple(SETTLEMENTS[3:10]) + SETTLEMENTS[:2]}
EXTENDED: Habits = RUNNING | {
    "settlements": (("extend", 1.0), ("extend", 30.0), ("ack", 0.0), ("park", 60.0)),
    "visibilities": (5.0, 1.0),
}
PARTLY: Habits = CALM | {"some": 0.7, "groups": GROUPS, "operating": 0.0, "min_priorities": (0, 0, 1, 3)}
BUNDLED: Habits = CALM | {"bundles": 0.6, "dedup": 0.4, "pauses": (0.0, 1.0, 3.0), "visibilities": (1.0, 5.0)}
ALONE: Habits = ACKS | {
    "single": 1.0, "calls": (1,), "timing": 0.0, "behind": (0.0, 0.0, 2.0), "min_priorities": (0,), "groups": GROUPS,
    "runs": 0.0, "operating": 0.0, "operations": OPERATIONS[:2],
}  # fmt: skip
LOST: Habits = CALM | {"fates": (REPLY_LOST,), "dedup": 0.3, "pauses": (0.0, 1.0, 3.0), "visibilities": (1.0, 5.0)}
HABITS: dict[str, Habits] = {
    **dict.fromkeys(TIMERS, CALM | {"timing": 0.9, "pauses": (0.0, 1.0, 3.0)}),
    **dict.fromkeys(AMONG, PARTLY),
    **dict.fromkeys(SINGLE, ALONE),
    **{name: ALONE | {"settlements": SETTLEMENTS[2:6]} for name in SINGLE if "nack" in name},
    "a single publish leaves the head as it was": ALONE | {"settlements": SETTLEMENTS[7:10]},
    "a single publish leaves the priority of a paused group": ALONE | {"operating": 0.3, "crowd": 6},
    **{name: PARTLY | {"operating": 0.2, "operations": OPERATIONS[:7]} for name in AMONG if "paused queue" in name},
    "claims of some groups do not test the pause": PARTLY | {"meddling": 0.4},
    "claims of some groups do not test the due time": NOT_DUE | {"some": 0.9},
    **dict.fromkeys(BOUND, BUNDLED),
    **{name: BURIED for name in BOUND if name.startswith("a dead letter")},
    **dict.fromkeys(KEYED, CALM | {"keys": 0.7, "dedup": 0.3, "operating": 0.1, "pauses": (0.0, 1.0, 3.0)}),
    **dict.fromkeys(AGAIN, LOST),
    # Shorter leases have ended when their reply is read again, so no caller would settle them.
    **{name: LOST | {"visibilities": (30.0,)} for name in AGAIN if name.endswith("is lost")},
    **dict.fromkeys(STEPS_SAVED, BURIED | {"saving": 0.5}),
    **{name: LOST | RUNNING | {"fates": (REPLY_LOST,)} for name in AGAIN if "a run" in name},
    **dict.fromkeys(LEASES, RUNNING | {"workers": 0.5, "visibilities": (1.0, 5.0)}),
    **{name: RUNNING | {"workers": 0.9} for name in LEASES if "worker" in name},
    **{name: RUNNING | {"operating": 0.2, "operations": OPERATIONS[7:13]} for name in LEASES if "operat" in name},
    **{name: RUNNING | {"keys": 0.5, "operating": 0.1} for name in LEASES if "key" in name},
    **{name: PUT_OFF | {"extras": EXTRAS} for name in LEASES if "nack" in name or "its place" in name},
    **{name: CALM | {"extras": EXTRAS[:1], "settlements": SETTLEMENTS[7:10]} for name in LEASES if "plain" in name},
    **dict.fromkeys(RUNS, RUNNING),
    **{name: EXTENDED for name in RUNS if "exten" in name},
    **{name: PUT_OFF for name in RUNS if "nack" in name or "parking" in name or "deferral" in name},
    "a nack of a run gives an attempt back twice": PUT_OFF | {"keys": 0.7},
    "release counts what is left of a run that has ended": RUNNING
    | {"operating": 0.3, "operations": OPERATIONS[7:9], "visibilities": (1.0,)},
    **{name: BURIED if name.startswith(("redrive", "drop", "a buried")) else OPERATOR for name in OPERATE},
    **{name: OPERATOR | {"dedup": 0.5} for name in OPERATE if "dedup id" in name},
    "dropping dead letters keeps the dedup ids": BURIED | {"dedup": 0.5},
    # The group is recreated with another priority after its messages were dead-lettered.
    "redrive takes the lowest priority": BURIED
    | {"groups": GROUPS[:1], "calls": (1,), "operations": OPERATIONS[12:15], "operating": 0.1},
    "acks: seq and token tested by two lists": LATE_ACKS,
    "LIMIT before the test of the head's due time": NOT_DUE,
    "claims do not test the due time": NOT_DUE,
    "claims of a min_priority do not test the due time": NOT_DUE | {"min_priorities": (1,)},
    "LIMIT before the test of the pause": OTHERS,
    "a paused group goes when it is empty": OTHERS,
    "a publish leaves ready_at as it was": CALM | {"extras": EXTRAS[:1], "settlements": SETTLEMENTS[7:10]},
    **{
        name: CALM | {"settlements": SETTLEMENTS[7:10], "plain": 0.3}
        for name in BESIDE
        if "ready_at" in name or "head" in name
    },
    "ready_at ignores the end of a parking": CALM | {"settlements": SETTLEMENTS[4:7]},
    "LIMIT before the test of live leases": CALM | {"settlements": SETTLEMENTS[4:7]},
}

# Histories for the mistakes that random ones rarely show. Done(0) settles the first message of the latest run.
Script = list[Plan | list[Plan] | float]
THREE: Script = [Pub(), Pub(), Pub()]
RUN = Take(10, 5.0, run=True)
PARKED_BEHIND: Script = [*THREE, RUN, Done(1, "park", 60.0)]
REDRIVEN: Script = [*THREE, RUN, Done(1, "dead", "why"), Op("redrive"), 10.0, RUN]
ACKED_TWICE: Script = [*THREE, RUN, Done(), Done(-1)]
OVERTAKEN: Script = [Pub(), Take(visibility=5.0), Pub(rank=-1), 10.0, Take(), Done(1)]
SCRIPTS: dict[str, Script] = {
    "an earlier lease stays when its group is claimed again": OVERTAKEN,
    "an interruption notes the messages of the new lease": OVERTAKEN,
    "an ack next to those of a run deletes nothing": [Pub("b"), Take(), *THREE, RUN, [Done(1), Done(2)]],
    "release counts a run as one message": [*THREE, RUN, Op("release")],
    "a run gains what is published later": [*THREE, RUN, Pub(rank=-1)],
    "a replaced event keeps its attempts": [Pub(key="k"), Take(), Done(0, "nack"), Pub(key="k", if_waiting=2)],
    "extend is accepted though the group has gone on": [*PARKED_BEHIND, 10.0, Done(0, "extend", 5.0)],
    "what is parked of a run keeps it from being extended": [*PARKED_BEHIND, Done(0, "extend", 5.0)],
    "a run gains what is redriven": REDRIVEN,
    "redrive does not note the run": REDRIVEN,
    "a redriven message stays outside later runs": REDRIVEN,
    "a run has what had expired": [Pub(), Pub(expires=1.0), Pub(), 3.0, RUN, Done(count=2)],
    "a run lacks what was claimed before it expired": [Pub(), Pub(expires=1.0), RUN, 10.0, RUN],
    "a run loses what expires after its claim": [Pub(), Pub(expires=1.0), RUN, 3.0, Pub("b")],
    "a message that was claimed and has expired does not wait": [
        Pub(key="k", expires=1.0), Take(), Done(0, "nack"), 3.0, Pub(key="k", if_waiting=1),
    ],
    "ordered acks of a run that is not whole": ACKED_TWICE,
    "a run is whole after a settlement": ACKED_TWICE,
    "a run is whole after an operation": [*THREE, RUN, 10.0, Op("delete"), Done()],
}  # fmt: skip


def play(statements: Statements, script: Script) -> None:
    """Send each plan, or wait for that many seconds. No client runs the timers."""
    with closing(Store()) as store:
        world = World(store, statements)
        world.runs_timers = False
        for step in script:
            if isinstance(step, float):
                world.wait(step)
            else:
                world.request("B", step if isinstance(step, list) else [step])
                world.check()


@pytest.mark.parametrize("name", SCRIPTS)
def test_the_right_statements_pass_a_script(name: str) -> None:
    play(Statements(None), SCRIPTS[name])


def mutant(name: str) -> Statements:
    """Return the default queue's statements with this mistake."""
    statements = Statements(None)
    for edit in MUTANTS[name]:
        edit.apply(statements)
    return statements


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_the_model_finds_a_mutant(name: str) -> None:
    statements = mutant(name)
    if name in SCRIPTS:
        with pytest.raises(AssertionError):
            play(statements, SCRIPTS[name])
        return
    for number in (FIRST_SEEDS.get(name, 0), *SEEDS):
        try:
            drive(statements, None, number, STEPS, **((PLAIN if name in BESIDE else {}) | HABITS.get(name, {})))
        except AssertionError, sqlite3.IntegrityError:
            return
    pytest.fail(f"not found in {len(SEEDS)} histories of {STEPS} steps")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["parking does not hold the group back", "deferring keeps the place"])
def test_the_machine_finds_a_mutant_and_tells_it_in_a_few_steps(name: str) -> None:
    @seed(5)
    class Mutant(QueueMachine):
        statements = mutant(name)

    with pytest.raises(AssertionError) as found:
        run_machine(Mutant, max_examples=1000, stateful_step_count=50)
    told = found.value.__notes__
    steps = [line for line in told if line.startswith("state.")]
    assert 2 <= len(steps) <= 10, "\n".join(told)
    assert any(line.startswith("#   t=") for line in told), "\n".join(told)


def two_extensions(statements: Statements) -> tuple[set[int], set[int]]:
    """Extend two expired leases at once. Return the seqs reported as extended, and those extended."""
    with closing(Store()) as store:
        world = World(store, statements)
        world.request("A", [Pub("a"), Pub("b"), Pub("b")])
        world.request("A", [Take(2, visibility=1.0)])
        world.wait(3.0)
        world.request("A", [Op("resume")])
        leases = world.hand
        rows = orjson.dumps([[one.seq, one.token, one.group_id, EXTEND, 30.0] for one in leases]).decode()
        # Between verdict and effect, park a message of the second group, as another settlement would.
        store.transaction([
            [statements.queue["settle_verdict"], rows, "A0"],
            ["INSERT INTO rqfast_5_notes(seq,group_id,parked_until) VALUES(3,'b',9e9)"],
            [statements.queue["settle_extend"], rows, "A0"],
        ])  # fmt: skip
        lost = orjson.loads(store.read("SELECT lost_n FROM rqfast_5_lane WHERE lane=?", "A0")[0][0])
        told = {one.seq for place, one in enumerate(leases) if place not in lost}
        extended = store.read("SELECT seq FROM rqfast_5_queued WHERE lease_end=?", world.oracle.time + 30.0)
        return told, {row[0] for row in extended}


def test_settlements_obey_the_verdict_that_was_told() -> None:
    told, extended = two_extensions(Statements(None))
    assert told == extended == {1, 2}


def test_the_test_above_finds_settlements_that_test_for_themselves() -> None:
    statements = Statements(None)
    own_test = "?2=?2 AND value->>2 NOT IN (SELECT group_id FROM rqfast_5_unextendable)"
    Edit("settle_extend", OBEYS, own_test).apply(statements)
    told, extended = two_extensions(statements)
    assert told == {1, 2} and extended != told
