-- A SQLite file is written by the process that makes the call, so a plain publish or ack that has a transaction for
-- itself is never sent twice. It needs no lane, and its values are parameters instead of JSON lists.

-- name: single_clock
-- parameters: now
-- Before single_publish. A step of up to 10 ms is left out, because it would write one more page with each message.
UPDATE {state} SET t=:now WHERE t<:now-0.01

-- fragment: add_message
INSERT INTO {messages}(group_id,event,due,published_at) VALUES(:group_id,:event,{x},{x})

-- name: single_publish
-- parameters: group_id, event
{add_message({t})}

-- fragment: add_group
-- Like publish_groups. Only claims use up a turn, so a new group can compute its own.
INSERT INTO {groups}(group_id,priority,turn) VALUES(:group_id,:priority,(SELECT turn-1 FROM {state}))
{or_update_group}

-- name: single_group
-- parameters: group_id, priority
{add_group}

-- fragment: own_message
FROM {messages} WHERE seq=:seq AND locked_by=:token AND group_id=:group_id

-- name: single_ack
-- parameters: seq, token, group_id
-- Return a row unless the lease was lost.
DELETE {own_message} RETURNING seq

-- name: single_end
-- Ends a request that began with clock_step and has no outcome.
UPDATE {state} SET busy=0

-- name: single_outcome
-- The last seq, the time, and the hint of outcome. In a file, reading them takes half as long as RETURNING.
SELECT (SELECT seq FROM sqlite_sequence WHERE name='{messages_raw}'),t,{plain_hint} FROM {state}
