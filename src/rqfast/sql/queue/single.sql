-- A SQLite file is written by the process that makes the call, so a plain call that has a transaction for itself is
-- never sent twice. It needs no lane, and its values are parameters instead of JSON lists.
--
-- These statements have neither IN nor RETURNING. SQLite makes a temporary table for each of these (SQLite 3.53.2,
-- `sqlite3CodeRhsOfIN` and `sqlite3FinishCoding`), which costs more than another statement. tests/model/test_single.py
-- checks that the statements leave the same rows as the general ones.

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
INSERT INTO {groups}(group_id,priority,turn) VALUES(:group_id,:priority,(SELECT turn-1 FROM {state}))
{or_update_group}

-- name: single_group
-- parameters: group_id, priority
{add_group}

-- fragment: own_message
FROM {messages} WHERE seq=:seq AND locked_by=:token AND group_id=:group_id

-- name: single_step
-- parameters: now, turns
-- Like clock_step.
UPDATE OR FAIL {state} SET t=max(t,:now),fresh=turn-1,turn=turn+:turns
WHERE id=1  -- SQLite has less to do if it knows that there is only one row.

-- name: single_held
-- parameters: seq, token, group_id
-- Return a row unless the lease was lost.
SELECT seq {own_message}

-- name: single_ack
-- parameters: seq, token, group_id
DELETE {own_message}

-- name: single_ready
-- parameters: group_id
-- Like groups_ready.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET ready_at={ready_at} WHERE group_id=:group_id

-- name: single_stamp
-- parameters: visibility
-- Like claim_any, for one group.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET {stamp}
WHERE group_id=(SELECT id FROM {any} WHERE {going} ORDER BY turn,r LIMIT 1)

-- name: single_lease
-- parameters: token, visibility
-- Like claim_heads. No group is stamped if a limit has refused it.
UPDATE OR FAIL {messages} SET {new_lease} WHERE seq=(SELECT h FROM {served} WHERE {just_stamped}) AND {not_expired({t})}

-- name: single_claimed
-- parameters: token, visibility
-- The leased message as claim_read returns it, the time and the hint. Without a message, seq is NULL.
SELECT seq,CAST(m.group_id AS TEXT) AS id,event,rank,headers,published_at,"key",attempts,lock_expiry
    ,max(priority,0) AS priority,g.turn,expires,t,hint
FROM (SELECT t,turn,{plain_hint} AS hint FROM {state}) s
LEFT JOIN {groups} g INDEXED BY {g_due} ON ready_at<>0 AND ready_at=t+:visibility AND g.turn=s.turn
LEFT JOIN {messages} m INDEXED BY {m_lock} ON m.group_id=g.group_id AND lock_expiry=ready_at AND locked_by=:token

-- name: single_outcome
-- The last seq, the time, and the hint of outcome.
SELECT (SELECT seq FROM sqlite_sequence WHERE name='{messages}') AS seq,t,{plain_hint} AS hint FROM {state}
