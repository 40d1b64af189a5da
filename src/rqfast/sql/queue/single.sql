-- A SQLite file is written by the process that makes the call, so a plain call that has a transaction for itself is
-- never sent twice. It needs no lane, and its values are parameters instead of JSON lists.
--
-- These statements have neither IN nor RETURNING. SQLite makes a temporary table for each of these (SQLite 3.53.2,
-- `sqlite3CodeRhsOfIN` and `sqlite3FinishCoding`), which costs more than another statement. tests/model/test_single.py
-- checks that the statements leave the same rows as the general ones.
--
-- parameters: seq, token, group_id, seconds

-- name: single_clock
-- parameters: now
-- Move the queue's time before single_publish. Skip a step of up to 10 ms, or each publish would write one more page.
UPDATE {state} SET t=:now WHERE t<:now-0.01

-- fragment: add_message
INSERT INTO {messages}(group_id,event,due,published_at) VALUES(:group_id,:event,{x},{x})

-- name: single_publish
-- parameters: group_id, event
{add_message({t})}

-- fragment: add_group
-- Like publish_groups. A publish does not move the queue's turn, so this computes the turn of a new group itself, and
-- needs no clock_step to set `fresh`.
INSERT INTO {groups}(group_id,priority,turn,head,head_due)
SELECT :group_id,:priority,(SELECT turn-1 FROM {state}),k.seq,k.due {first_of(:group_id)}
{or_update_group}

-- name: single_group
-- parameters: group_id, priority
{add_group}

-- fragment: is_own_lease
group_id=:group_id AND token=:token AND leased=:seq

-- fragment: own_lease
FROM {groups} WHERE {is_own_lease}

-- name: single_step
-- parameters: now, turns
-- Like clock_step.
UPDATE OR FAIL {state} SET t=max(t,:now),fresh=turn-1,turn=turn+:turns
WHERE id=1  -- SQLite has less to do if it knows that there is only one row.

-- name: single_held
-- Return a row unless the lease was lost.
SELECT leased {own_lease}

-- name: single_ack
DELETE FROM {messages} WHERE seq=(SELECT leased {own_lease})

-- fragment: failure
-- :seconds is NULL for a nack without a delay.
:seq,:group_id,1,1,{t}+:seconds

-- fragment: note_failure
-- What giving_back_do notes for a NACK or a PARK that counts and has no error. {x} gives the row `failure`.
INSERT INTO {notes}(seq,group_id,attempts,failures,parked_until) {x}
ON CONFLICT(seq) DO UPDATE SET attempts=attempts+1,failures=failures+1,started=NULL,parked_until=excluded.parked_until

-- name: single_nack
{note_failure(SELECT {failure} {own_lease})}

-- name: single_free
-- Like groups_free.
UPDATE OR FAIL {groups} AS g SET {free(g)} WHERE {is_own_lease}

-- name: single_claim
-- parameters: token, visibility
-- Like claim_any, for one group.
UPDATE OR FAIL {groups} SET {new_lease(:token)} WHERE rowid=(SELECT r FROM {any} WHERE {going} ORDER BY turn,r LIMIT 1)

-- name: single_outcome
-- The last seq, the time, and the hint of outcome.
SELECT (SELECT seq FROM sqlite_sequence WHERE name='{messages}') AS seq,t,{plain_hint} AS hint FROM {state}
