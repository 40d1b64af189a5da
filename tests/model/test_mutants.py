"""Checks that the model finds mistakes. Each mutant is the project's SQL with some text replaced.

They include the mistakes of the first prototype.

One mistake has its own test at the end: settlements that check the lease again instead of using the stored verdict. It
shows only if one batch has two settlements of a group that are not acks, which the batcher never produces.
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
from .plans import ANSWERED, EXTRAS, GROUPS, OPERATIONS, REPLY_LOST, SETTLEMENTS, Op, Pub, Take
from .shrinking import run_machine
from .stores import Store
from .world import World

Habits = dict[str, object]

SEEDS = range(40)
STEPS = 250
# The histories that find these mutants soonest. They are only tried first, so changes of the model do not break them.
FIRST_SEEDS = {
    "redrive of chosen ones ignores the group": 43,
    "dead letters forget the priority": 42,
    "redrive takes the largest seqs first": 42,
    "a known dedup id refuses bundles of others": 39,
    "skip replaces the event": 36,
    "a message that has expired waits": 1,
    "a message that was claimed and has expired does not wait": 24,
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
    "a claim of min_priority 2 takes groups of 1": 9,
    "a plain publish leaves the priority of a paused group": 9,
    "a claimed message expires if its attempt does not count": 4,
    "a paused group has the priority 0 before it has a message": 8,
    "release counts parkings that are over": 10,
    "a claim ends the runs of other groups": 8,
    "messages of a lost ack take their dedup id": 7,
    "the statements of a lost dead letter run": 7,
    "a dead letter of a run gives back the rest": 6,
    "a single ack does not test the lease": 6,
    "the verdict on dead letters is not obeyed": 6,
    "LIMIT before the test of live leases": 5,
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
    "an operator buries what is in work": 4,
    "claims of some groups do not test the pause": 4,
    "delete says yes of what is in work": 4,
    "extend is accepted though the group has gone on": 4,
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
    "followers stay when their group is claimed again": 8,
}

T = "(SELECT t FROM rqfast_5_state)"
HEAD = "rqfast_5_messages k INDEXED BY rqfast_5_m_head WHERE k.group_id=g.group_id ORDER BY k.rank,k.due,k.seq LIMIT 1"
DUE = f" AND (SELECT k.due FROM {HEAD})<={T}"
LIVE = (
    " AND NOT EXISTS(SELECT 1 FROM rqfast_5_messages l INDEXED BY rqfast_5_m_lock WHERE l.group_id=g.group_id "
    f"AND l.locked_by IS NOT NULL AND l.lock_expiry>={T})"
)
SAME_LEASE = "m.locked_by=a.key AND m.group_id=j.value"
TWO_LISTS = "m.locked_by IN (SELECT t.key FROM json_each(?3) t)"
GOING = "(SELECT 1-paused FROM rqfast_5_state)"
ANY = f"IN (SELECT id FROM (SELECT turn, r, id FROM rqfast_5_any ORDER BY turn, r LIMIT ?1*{GOING}))"
READY = re.compile(r"CASE WHEN paused THEN 9e15 ELSE (coalesce\(.*?LIMIT 1\),8e15\)) END")
NOBODY = (
    "WHERE NOT EXISTS(SELECT 1 FROM rqfast_5_messages l WHERE l.group_id=rqfast_5_groups.group_id "
    f"AND l.locked_by IS NOT NULL AND l.lock_expiry>={T}) AND"
)


# Mistakes of the first prototype.
OLD: dict[str, list[Edit]] = {
    "acks: seq and token tested by two lists": [Edit("ack_verdict", SAME_LEASE, TWO_LISTS)],
    "settling makes a group claimable whatever its head says": [
        Edit("groups_ready", READY, "0"),
        Edit("groups_ready", "WHERE", NOBODY),
    ],
    "LIMIT before the test of the head's due time": [
        Edit("any", DUE, ""),
        Edit(
            "claim_any",
            ANY,
            ANY + " AND (SELECT k.due FROM rqfast_5_messages k WHERE k.group_id=rqfast_5_groups.group_id "
            f"ORDER BY k.rank,k.due,k.seq LIMIT 1)<={T}",
        ),
    ],
    "LIMIT before the test of live leases": [
        Edit("any", LIVE, ""),
        Edit("claim_any", ANY, ANY + LIVE.replace("g.group_id", "rqfast_5_groups.group_id")),
    ],
    "LIMIT before the test of the pause": [
        Edit("any", " AND g.paused=0", ""),
        Edit("claim_any", ANY, ANY + " AND paused=0"),
    ],
    "a group row for a publish that dedup suppressed": [
        Edit("publish_full_groups", re.compile(r"WHERE EXISTS\(.*?\) ON"), "WHERE 1 ON"),
    ],
    "a publish leaves ready_at as it was": [
        Edit("publish_groups", re.compile("ready_at=CASE.* END"), "ready_at=ready_at"),
    ],
    "extend is accepted though the group has gone on": [
        Edit("settle_verdict", f"m.lock_expiry<{T}", "m.lock_expiry<0"),
    ],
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
    "the verdict on settlements is not obeyed": [
        Edit("settle_apply", re.compile(r" AND key NOT IN \(.*?=\?2\)\)\)"), ""),
    ],
    "the verdict on dead letters is not obeyed": [
        Edit("dead_insert", "j.key NOT IN (SELECT value", "?2=?2 OR j.key NOT IN (SELECT value"),
    ],
    "dead letters stay in the queue": [Edit("dead_delete", "value->>3=5", "value->>3=7")],
    "dead letters forget the priority": [Edit("dead_insert", "coalesce((SELECT priority", "coalesce((SELECT 0")],
    "the group is not part of a lease": [
        Edit("settle_verdict", " AND m.group_id=j.value->>2", " AND m.locked_by IS NOT NULL"),
        Edit("settle_verdict", " AND m.locked_by=j.value->>1", ""),
    ],
    "a lease given back costs an attempt": [Edit("settle_apply", "(o=6 OR", "(0 OR")],
    "parking does not hold the group back": [
        Edit("settle_apply", "CASE o WHEN 2 THEN '__parked__' WHEN 4", "CASE o WHEN 4"),
    ],
    "deferring keeps the place": [Edit("settle_apply", "WHEN 3 THEN", "WHEN 7 THEN")],
    "a claim leaves the turn as it was": [
        Edit("claim_any", ", turn=(SELECT turn FROM rqfast_5_state)", ""),
        Edit("claim_heads", " AND turn=(SELECT turn FROM rqfast_5_state)", ""),
    ],
    "a claim costs no attempt": [Edit("claim_heads", ", attempts=attempts+1", "")],
    "a claim takes the latest groups": [Edit("claim_any", "ORDER BY turn, r", "ORDER BY turn DESC, r")],
    "a claim of a min_priority takes the highest one first": [
        Edit("claim_2", "ORDER BY turn, r", "ORDER BY r, turn"),
    ],
    "a claim of min_priority 2 takes groups of 1": [Edit("claim_2", "priority=2", "priority=1")],
    "the head ignores the rank": [Edit("served", "k.rank,k.due,k.seq", "k.due,k.seq")],
    "the head ignores the due time": [Edit("served", "k.rank,k.due,k.seq", "k.rank,k.seq")],
    "a new group goes before those that have waited": [Edit("clock_step", "fresh=turn-1", "fresh=0")],
    "a new group goes after the group served last": [Edit("clock_step", "fresh=turn-1", "fresh=turn+1")],
    "time can run backwards": [Edit("clock_step", "max(t+?3,?1)", "max(?3,?1)")],
    "time stands still when a message is deferred": [Edit("clock_step", "t+?3", "t+?3*0")],
    "plain messages have no due time": [Edit("publish_plain", f"value, {T}, {T}", f"value, 0, {T}")],
    "plain messages get their seqs by group": [Edit("publish_plain", "json_each(?1)", "json_each(?1) ORDER BY key")],
    "the verdict on acks names no position": [Edit("ack_verdict", "SELECT j.key+0", "SELECT ''||j.key")],
    "a claim mixes up its packed fields": [
        Edit("claim_heads", 'rank,headers,"key",attempts', 'attempts,headers,"key",rank')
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
    "a paused group goes when it is empty": [
        Edit("groups_ready", "WHEN paused THEN 9e15", "WHEN paused THEN 8e15"),
    ],
    "an empty group stays": [Edit("groups_drain", "8e15", "7e15")],
    "ready_at ignores live leases' end": [
        Edit("groups_ready", "max(l.lock_expiry)", "max(l.lock_expiry)+1"),
    ],
    "ready_at is that of the last message": [
        Edit("groups_ready", "ORDER BY k.rank,k.due,k.seq", "ORDER BY k.rank DESC,k.due DESC,k.seq DESC"),
    ],
    "tidying takes claimable groups along": [Edit("tidy", "7e15*(waits_for NOTNULL)", "7e15")],
    "tidying of a min_priority takes claimable groups along": [
        Edit("tidy_high", "7e15*(waits_for NOTNULL)", "7e15"),
    ],
    "tidying leaves what is held back": [Edit("tidy", "WHERE g.ready_at=0", "WHERE g.ready_at=0 AND g.turn<0")],
    "the hint misses groups of priority 0": [Edit("outcome", "g.ready_at=0", "g.ready_at=0 AND g.priority>0")],
    "two claims of a request take one message": [
        Edit("claim_heads", f"(locked_by IS NULL OR lock_expiry<{T}) AND ", ""),
    ],
    "a claim takes groups that another one holds": [
        Edit("claim_heads", " AND turn=(SELECT turn FROM rqfast_5_state)", ""),
        Edit("claim_heads", f"(locked_by IS NULL OR lock_expiry<{T}) AND ", ""),
    ],
    "the hint tells the lowest priority": [Edit("outcome_high", "g.priority DESC", "g.priority")],
    "a look misses groups whose lease has lapsed": [
        Edit("look", "g.ready_at<>0 AND g.ready_at<=", "g.ready_at<>0 AND g.ready_at<=-"),
    ],
    "a look sees groups that are held back": [
        Edit("look_high", "AND l.lock_expiry>=", "AND l.lock_expiry>=9e15+"),
    ],
    "a look of a min_priority misses the highest": [
        Edit("look_high", "g.priority<>0", "g.priority<>0 AND g.priority<4")
    ],
    "a look says too late when to look again": [Edit("look", "SELECT min(ready_at)", "SELECT max(ready_at)")],
}
# Mistakes in the triggers for the publishers of harel.
BESIDE: dict[str, list[Edit]] = {
    "an old publisher's message has no due time": [Edit("harel_publish", T, "0")],
    "an old publisher's message leaves ready_at as it was": [Edit("harel_publish", "ready_at>0", "0")],
    "an old publisher's group has no turn": [Edit("harel_group", ")-1", ")*0")],
}
# Mistakes in admin operations.
OPERATE: dict[str, list[Edit]] = {
    "a claim ignores the pause of the queue": [Edit("claim_any", GOING, "1")],
    "a claim of a min_priority ignores the pause of the queue": [Edit("claim_2", GOING, "1")],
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
    "a resumed group stays held back": [Edit("operate_ready", "ready_at=CASE", "ready_at=ready_at+0*CASE")],
    "a resumed group without a message stays": [Edit("operate_drain", "8e15", "7e15")],
    "resume ends all pauses": [
        Edit("resume_group", "WHERE group_id IN (SELECT value FROM json_each(?2))", "WHERE ?2=?2")
    ],
    "release costs an attempt": [Edit("release", "lock_expiry=0", "lock_expiry=0, attempts=attempts+1")],
    "release ends live leases only": [Edit("release", "IS NOT NULL", f"IS NOT NULL AND lock_expiry>={T}")],
    "release counts parkings that are over": [Edit("release_count", f" OR m.lock_expiry>={T}", " OR 1")],
    "delete takes what is in work": [Edit("delete", re.compile(" AND NOT .*"), "")],
    "delete leaves what is parked": [Edit("delete", "<>'__parked__'", "<>''")],
    "delete says yes of what is in work": [Edit("delete_count", re.compile(r" AND NOT \(.*?\)\)"), "")],
    "purge of a group takes what is in work": [
        Edit("purge_group", re.compile(r" AND NOT \(.*"), ""),
    ],
    "purge of a group forgets the rank": [
        Edit("purge_group", "(rank,due,seq)<=(SELECT k.rank", "(0,due,seq)<=(SELECT 0")
    ],
    "purge of a group stops after a step": [Edit("purge_group_end", "done<?6", "1")],
    "purge of the queue takes what is in work": [Edit("purge_queue", re.compile(r" AND NOT \(.*"), "")],
    "delete keeps the dedup id": [Edit("delete_forget", "seq=?3", "seq=?3+1")],
    "purge of a group keeps the dedup ids": [Edit("purge_group_forget", "group_id=?2->>0", "group_id=?2")],
    "purge of the queue keeps the dedup ids": [Edit("purge_queue_forget", "SELECT seq", "SELECT seq+1")],
    "dropping dead letters keeps the dedup ids": [Edit("drop_forget", "SELECT seq", "SELECT seq+1")],
    "purge of the queue forgets the dedup ids of what is in work": [
        Edit("purge_queue_forget", re.compile(r" AND NOT \(.*"), ")"),
    ],
    "purge of the queue ends at a step full of work": [
        Edit("purge_queue_step", "iif(count(*)=?6,max(seq),NULL)", "NULL"),
    ],
    "redrive counts on the attempts": [
        Edit("redrive_insert", ",due,error)", ",due,error,attempts)"),
        Edit("redrive_insert", ",d.due,d.error", ",d.due,d.error,d.attempts"),
    ],
    "redrive makes messages due now": [Edit("redrive_insert", ",d.due", f",{T}")],
    "redrive gives new seqs": [
        Edit("redrive_insert", "(seq,group_id", "(group_id"),
        Edit("redrive_insert", "SELECT d.seq,", "SELECT "),
    ],
    "redrive leaves the dead letters": [Edit("redrive_delete", "WHERE seq IN", "WHERE 0 AND seq IN")],
    "redrive makes no group": [Edit("redrive_groups", "WHERE 1 GROUP", "WHERE 0 GROUP")],
    "redrive takes the lowest priority": [Edit("redrive_groups", "max(d.priority)", "min(d.priority)")],
    "redrive leaves ready_at as it was": [Edit("redrive_ready", "ready_at=CASE", "ready_at=ready_at+0*CASE")],
    "redrive of chosen ones ignores the group": [Edit("redrive_pick_seqs", "?2 IS NULL OR", "1 OR")],
    "redrive ignores the limit": [Edit("redrive_pick_all", "LIMIT ?6", "LIMIT 1000")],
    "redrive takes the largest seqs first": [Edit("redrive_pick_all", "ORDER BY d.seq", "ORDER BY d.seq DESC")],
    "an operator buries what is in work": [
        Edit("dead_letter", re.compile(r" AND NOT \(.*"), ""),
        Edit("delete", re.compile(r" AND NOT \(.*"), ""),
    ],
    "a buried message forgets its attempts": [Edit("dead_letter", "m.attempts", "0")],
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
    "a message that was claimed expires": [
        Edit("expire", "e.attempts=0", "1"),
        Edit("expire_delete", "e.attempts=0", "1"),
    ],
    "an expired message is lost": [Edit("expire", "e.attempts=0", "e.attempts<0")],
}
# Mistakes in runs.
ENDED = re.compile(r"g\.turn=j\.value->>\d")
RUNS: dict[str, list[Edit]] = {
    "a run takes what is not due": [Edit("run_pick", "due>t OR ", "")],
    "a run continues past a message that is not due": [
        Edit("run_pick", "ROWS UNBOUNDED PRECEDING) y", "ROWS CURRENT ROW) y")
    ],
    "a run takes one message more": [Edit("run_pick", "LIMIT min(", "LIMIT 1+min(")],
    "a run ignores the rank": [Edit("run_pick", "rank,due,seq LIMIT", "due,seq LIMIT")],
    "a run costs no attempt": [Edit("run_claim", ", attempts=attempts+1", "")],
    "a run takes what another claim of its request took": [Edit("run_start", f" AND (lock_expiry<{T}) IS NOT 0", "")],
    "a run takes a group that was served before": [Edit("run_start", re.compile(r" AND turn=\(.*?\)"), "")],
    "the lease of a run never ends": [Edit("run_claim", "token,until", "token,9e15")],
    "a run does not say in what order it comes": [
        Edit("run_claim", "FROM json_each(", "FROM (SELECT value FROM json_each("),
        Edit("run_claim", "head=seq))", "head=seq)) ORDER BY value LIMIT 99)"),
    ],
    "acks of a run in any order": [Edit("run_ack_verdict", "2*(", "0*(")],
    "acks of a run, but for the one that is out of order": [
        Edit("run_ack_verdict", re.compile(r"0=min\(f\) OVER \(.*?\)"), "0=f"),
    ],
    "acks of a run follow one another, whatever is before them": [
        Edit("run_ack_verdict", "j.value->>3 IS lag(m.seq) OVER w AND ", ""),
    ],
    "acks of a run in one list in any order": [
        Edit("run_ack_verdict", re.compile(r" AND j\.value->>0>lag\(.*?\) OVER w"), ""),
    ],
    "acks of a run see nothing before them that is due at the same time": [
        Edit("run_acks", "AND seq<m.seq", "AND seq<0"),
    ],
    "acks of a run see nothing before them that is due before": [Edit("run_acks", "due<m.due", "due<-1")],
    "acks of a run see nothing before them of a smaller rank": [Edit("run_acks", "rank<m.rank", "rank<-9")],
    "acks of a run that has ended": [Edit("run_ack_verdict", "iif(o,1,", "iif(0,1,")],
    "settlements of a run that has ended": [Edit("run_settle_verdict", ENDED, "g.turn=g.turn")],
    "a nack of a run gives back nothing else": [Edit("run_rest", "IN (1,2,3,6)", "IN (2,3,6)")],
    "a parking in a run gives back nothing else": [Edit("run_rest", "IN (1,2,3,6)", "IN (1,3,6)")],
    "a deferral in a run gives back nothing else": [Edit("run_rest", "IN (1,2,3,6)", "IN (1,2,6)")],
    "a dead letter of a run gives back the rest": [Edit("run_rest", "IN (1,2,3,6)", "IN (1,2,3,5,6)")],
    "what a nack of a run gives back has cost an attempt": [Edit("run_rest", "attempts-1", "attempts")],
    "a nack of a run gives an attempt back twice": [Edit("settle_apply", "*(lock_expiry>0)", "")],
    "a nack of a run gives back what is before": [Edit("run_rest", ")>(r,d,s)", ")<>(r,d,s)")],
    "a lost nack of a run gives back the rest": [
        Edit("run_rest", re.compile(r" AND j\.key NOT IN \(.*?=\?2\)\)\)"), " AND ?2=?2"),
    ],
    "one of a run is extended": [Edit("run_extend", f"{T}+a", "lock_expiry")],
    "of two extensions of a run the first counts": [Edit("run_extend", "max(j.key)", "min(j.key)")],
    "a lost extension extends the run": [
        Edit("run_extend", re.compile(r" AND j\.key NOT IN \(.*?=\?2\)\)\)"), " AND ?2=?2"),
    ],
    "what is parked of a run keeps it from being extended": [
        Edit("settle_verdict", f"AND m.lock_expiry<{T} AND EXISTS", "AND EXISTS"),
        Edit(
            "settle_verdict",
            re.compile(r"(?<=o\.lock_expiry>=\(SELECT t FROM rqfast_5_state\))"),
            " AND o.seq<>m.seq",
        ),
    ],
    "release counts what is left of a run that has ended": [
        Edit("release_count", "AND NOT (rtrim(", "AND NOT (0 AND rtrim("),
    ],
}
# Mistakes in claims with a filter.
KEPT = re.compile(r"\(value->>6 IS NULL OR .*?\) a\)\)")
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
    "a claim of a prefix leaves the turn as it was": [
        Edit("claim_prefix", ", turn=(SELECT turn FROM rqfast_5_state)", ""),
        Edit("claim_heads", " AND turn=(SELECT turn FROM rqfast_5_state)", ""),
    ],
    "claims of some groups do not test live leases": [Edit("named", LIVE, "")],
    "claims of some groups do not test the due time": [Edit("named", DUE, "")],
    "claims of some groups do not test the pause": [Edit("named", " AND g.paused=0", "")],
    "claims of some groups miss those whose time has come": [Edit("named", f"g.ready_at<={T}", "g.ready_at<-1")],
    "a look at a list sees others": [Edit("look_list", "IN (SELECT value FROM json_each(?3))", "<>?3")],
    "a look at a list finds work in a paused queue": [Edit("look_list", GOING, "1")],
    "a look at a list says too late when to look again": [Edit("look_list", "SELECT min(", "SELECT max(")],
    "a look at a prefix sees what comes after": [Edit("look_prefix", "AND g.group_id<?3->>1", "")],
    "a look at a prefix sees what is held back": [Edit("look_prefix", "l.lock_expiry>=", "l.lock_expiry>=9e15+")],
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
    "a dead letter forgets the error": [Edit("dead_insert", "j.value->4->>1", "NULL")],
    "a dead letter forgets the reason": [Edit("dead_insert", "j.value->4->>0", "''")],
}
# Mistakes in keys, expiry and retries that do not count.
NOT_RUNNING = re.compile(r" AND NOT \([^()]*(\([^()]*\)[^()]*)*\)")
KEYED: dict[str, list[Edit]] = {
    "a message is published although one with its key waits": [Edit("offered_do", "waiting>0", "waiting>9")],
    "a message of another group waits": [Edit("offered_do", " AND group_id=NEW.group_id", "")],
    "a running message waits": [Edit("offered_do", ",lock_expiry<NEW.published_at", ",1")],
    "a message that has expired waits": [Edit("offered_do", "attempts OR expires>NEW.published_at", "1")],
    "a message that was claimed and has expired does not wait": [Edit("offered_do", "attempts OR ", "")],
    "a claimed message expires if its attempt does not count": [Edit("settle_apply", "iif(n,NULL,expires)", "expires")],
    "the first of several messages waits": [Edit("offered_do", "rank DESC,due DESC,seq DESC", "seq")],
    "two messages of a request do not see each other": [Edit("publish_waiting", "ORDER BY key", "ORDER BY key DESC")],
    "a message waits that a known dedup id has suppressed": [
        Edit("publish_waiting", "value->>5 IS NULL OR", "1 OR value->>5 IS NULL OR"),
    ],
    "skip replaces the event": [Edit("offered_do", "waiting=2", "waiting>0")],
    "replace skips": [Edit("offered_do", "waiting=2", "waiting>2")],
    "a replaced event keeps its headers": [Edit("offered_do", "NEW.headers,headers", "headers,headers")],
    "a replaced event keeps its attempts": [Edit("offered_do", "0,attempts", "attempts,attempts")],
    "a replaced event expires with the old one": [Edit("offered_do", "0,expires", "expires,expires")],
    "a skip shortens the time": [Edit("offered_do", "0,expires", "0,0")],
    "a former holder can finish what waits again": [Edit("offered_do", "locked_by=NULL", "locked_by=locked_by")],
    "a message expires before it is due": [Edit("publish_expires", "due+", "published_at+")],
    "the timer runs too late": [Edit("publish_timer", "next_timer>e", "next_timer<e")],
    "a retry that does not count costs an attempt": [Edit("settle_apply", " OR n NOTNULL", "")],
    "cancel takes what is in work": [Edit("cancel", NOT_RUNNING, "")],
    "cancel takes other keys": [Edit("cancel", "=?2->>0", ">=?2->>0")],
    "cancel ends after a step": [Edit("cancel_count", "iif(count(*)=?6,max(seq),NULL)", "NULL")],
    "cancel keeps the dedup ids": [Edit("cancel_forget", "SELECT seq", "SELECT seq+1")],
}
# Mistakes in the results that are read again after a lost reply.
AGAIN: dict[str, list[Edit]] = {
    "read again, a claim has more": [Edit("claim_read", "m.locked_by=?1", "m.locked_by>=?1")],
    "read again, a claim has nothing": [Edit("claim_read", "m.locked_by=?1", "m.locked_by=?1||'.'")],
    "read again, a run has nothing": [Edit("run_read", "locked_by>?1", "locked_by>?1||'~'")],
    "read again, a run has no followers": [Edit("run_read", "WHERE is_held", "WHERE 0")],
    "read again, followers lack their attempt": [Edit("run_read", "until,1 FROM", "until,0 FROM")],
    "read again, a run does not say in what order it comes": [Edit("run_read", "m.expires,m.due", "m.expires,0.0")],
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
    "a sleep is over at once": [Edit("sleep_save", "m.lock_expiry", T)],
}
# Mistakes in the short statements of single calls in a file.
SINGLE: dict[str, list[Edit]] = {
    "a single publish leaves the time as it was": [Edit("single_clock", "0.01", "9e15")],
    "time runs backwards with a single publish": [Edit("single_clock", "t<?1-0.01", "1")],
    "a single message has no due time": [Edit("single_publish", f"?2,{T},", "?2,0,")],
    "a single publish leaves ready_at as it was": [
        Edit("single_group", re.compile("ready_at=CASE.* END"), "ready_at=ready_at"),
    ],
    "the group of a single message goes before those that have waited": [Edit("single_group", "turn-1", "1")],
    "a single publish leaves the priority of a paused group": [
        Edit("single_group", "iif(priority<0,excluded.priority,priority)", "priority"),
    ],
    "a single ack does not test the lease": [Edit("single_ack", "locked_by=?2", "?2=?2")],
}
# Mistakes with the messages behind the head of a run.
HEAD_HOLDS = re.compile(r"\(SELECT locked_by FROM rqfast_5_messages WHERE seq=\w+\.head\) IS \w+\.token")
FOLLOWERS: dict[str, list[Edit]] = {
    "followers stay when their group is claimed again": [Edit("followers_end", "WHERE ", "WHERE 0 AND ")],
    "a claim ends the runs of other groups": [Edit("followers_end", "group_id=NEW", "group_id<>NEW")],
    "followers lose their attempt": [Edit("followers_lease", "attempts+1", "attempts")],
    "followers get no lease": [Edit("followers_lease", HEAD_HOLDS, "0")],
    "the leases of followers never end": [Edit("followers_lease", "OLD.until", "9e15")],
    "followers come back after their ack": [Edit("followers_lease", "WHERE (SELECT 1", "WHERE 1 OR (SELECT 1")],
    "ordered acks are never lost": [Edit("run_ordered_verdict", "WHERE NOT EXISTS", "WHERE 0 AND NOT EXISTS")],
    "ordered acks of followers are lost": [Edit("run_ordered_verdict", HEAD_HOLDS, "0")],
    "ordered acks of leased followers are lost": [Edit("run_ordered_verdict", "m.locked_by=r.key", "0")],
    "ordered acks do not test the token": [Edit("run_ordered_verdict", " AND m.locked_by=r.key", "")],
    "ordered acks of a run that has ended": [Edit("run_ordered_verdict", "r.key GLOB '*+'||", "")],
    "ordered acks hide other lost acks": [Edit("run_ordered_verdict", "json_each(lost_a)", "json_each('[]')")],
    "lost ordered acks delete": [Edit("ack_delete", "AND key NOT IN", "AND 1e6 NOT IN")],
    "ordered acks leave the head": [Edit("ack_delete", "value IS NOT NULL", "key>0")],
    "a settlement does not lease the followers": [Edit("run_leases", "SELECT value", "SELECT value||'.'")],
    "followers with a key get no lease": [Edit("run_claim_leases", "needs_leases OR ", "")],
    "an operation on a group misses its followers": [Edit("operate_followers", "SELECT value", "SELECT value||'.'")],
    "an operation on a message misses the followers": [Edit("operate_followers", "seq=?3", "seq=-?3")],
    "each run of a worker gets the whole limit": [Edit("run_pick", "?4/n", "?4+0*n")],
    "the runs of a worker ignore the depth": [Edit("run_pick", "min(?2,", "min(?2+99,")],
    "the run of a worker ends at each message that was claimed before": [Edit("run_pick", "?3*(", "?3*(1 OR ")],
    "the runs of a worker have other tokens": [Edit("run_start", "h||'+'", "h||'0+'")],
}
MUTANTS = (
    OLD | NEW | BESIDE | OPERATE | TIMERS | RUNS | AMONG | BOUND | KEYED | AGAIN | STEPS_SAVED | SINGLE | FOLLOWERS
)

# Habits for mistakes that most histories do not reach.
CALM: Habits = {
    "behind": (0.0,), "dedup": 0.0, "meddling": 0.0, "fates": (ANSWERED,), "calls": (1, 2), "crowd": 25,
    "bundles": 0.0, "some": 0.0, "keys": 0.0, "workers": 0.0, "leasing": 0.0,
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
GONE_ON: Habits = CALM | {
    "groups": GROUPS[:2],
    "extras": ((0, 0.0, None), (-1, 0.0, None)),
    "pauses": (0.0, 1.0),
    "visibilities": (1.0, 5.0),
    "settlements": (("extend", 30.0), ("extend", 1.0), ("ack", 0.0)),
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
    **{name: LOST | RUNNING | {"fates": (REPLY_LOST,)} for name in AGAIN if "a run" in name or "followers" in name},
    **dict.fromkeys(FOLLOWERS, RUNNING | {"workers": 0.5, "visibilities": (1.0, 5.0)}),
    **{name: RUNNING | {"workers": 0.9} for name in FOLLOWERS if "worker" in name},
    **{name: RUNNING | {"operating": 0.2, "operations": OPERATIONS[7:13]} for name in FOLLOWERS if "operat" in name},
    **{name: RUNNING | {"keys": 0.5, "operating": 0.1} for name in FOLLOWERS if "key" in name},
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
    "extend is accepted though the group has gone on": GONE_ON,
    "LIMIT before the test of the pause": OTHERS,
    "a paused group goes when it is empty": OTHERS,
    "a publish leaves ready_at as it was": CALM | {"extras": EXTRAS[:1], "settlements": SETTLEMENTS[7:10]},
    "an old publisher's message leaves ready_at as it was": CALM | {"settlements": SETTLEMENTS[7:10], "plain": 0.3},
}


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


OBEYS = re.compile(r" AND key NOT IN \(.*?=\?2\)\)\)")
OTHER = (
    " AND NOT EXISTS(SELECT 1 FROM rqfast_5_messages o WHERE o.group_id=value->>2 AND o.seq<>value->>0 "
    f"AND o.locked_by IS NOT NULL AND o.lock_expiry>={T})"
)


def two_extensions(statements: Statements) -> tuple[set[int], set[int]]:
    """Extend two expired leases of one group at once. Return the seqs reported as extended, and those extended."""
    with closing(Store()) as store:
        world = World(store, statements)
        for rank in (0, -1):
            world.request("A", [Pub("a", rank=rank)])
            world.request("A", [Take(visibility=1.0)])
            world.wait(3.0)
        world.request("A", [Op("resume")])
        leases = world.hand
        rows = orjson.dumps([[one.seq, one.token, "a", EXTEND, 30.0] for one in leases]).decode()
        settle = [statements.queue[name] for name in ("settle_verdict", "settle_apply")]
        # Between verdict and effect, give the first message a live lease, as the other extension would.
        store.transaction([[settle[0], rows, "A0"]])
        store.transaction([[f"UPDATE rqfast_5_messages SET lock_expiry=9e9 WHERE seq={leases[1].seq}"]])
        store.transaction([[settle[1], rows, "A0", 1, 9]])
        lost = orjson.loads(store.read("SELECT lost_n FROM rqfast_5_lane WHERE lane=?", "A0")[0][0])
        told = {one.seq for place, one in enumerate(leases) if place not in lost}
        extended = store.read("SELECT seq FROM rqfast_5_messages WHERE lock_expiry=?", world.oracle.time + 30.0)
        return told, {row[0] for row in extended}


def test_settlements_obey_the_verdict_that_was_told() -> None:
    told, extended = two_extensions(Statements(None))
    assert told == extended == {1, 2}


def test_the_test_above_finds_settlements_that_test_for_themselves() -> None:
    statements = Statements(None)
    before = statements.queue["settle_apply"]
    statements.queue["settle_apply"] = OBEYS.sub(lambda _: OTHER, before)
    told, extended = two_extensions(statements)
    assert told == {1, 2} and extended != told
