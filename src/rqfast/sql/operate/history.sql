-- The history of handled and deleted messages. Triggers fill it, so a queue without a history pays nothing.

-- operation: keep_history
keep_history, history_add, history_prune

-- fragment: history_start
-- Since when the history is complete at the time {x}. NULL if it is off.
max({x}-keep,kept_since)

-- name: keep_history
-- parameters: _, seconds
UPDATE {state} SET keep=CAST({unwrap(:seconds)} AS REAL), kept_since=ifnull({history_start(t)},t)

-- name: history_add
-- needed if: (SELECT keep FROM {state}) IS NOT NULL
-- Copy each message that leaves the queue, except dead letters.
CREATE TRIGGER IF NOT EXISTS {history_add} BEFORE DELETE ON {messages}
WHEN NOT EXISTS(SELECT 1 FROM {dead} d WHERE d.seq=OLD.seq)
BEGIN
    INSERT OR REPLACE INTO {history}({fields()},attempts,due,priority,state,token,error,claimed_at,done_at,expires)
    SELECT {fields(OLD.)},attempts,due,priority,iif(removing,'deleted','done'),token,error
        ,iif(ifnull(token,parked_until) IS NULL,NULL,last_claimed_at),t,valid_until
    FROM {state} CROSS JOIN {queued} WHERE {is_place_of(OLD)};
END

-- row: moved
state, group, reason, error

-- name: history_moved
-- The same transaction has acked a message that no handler has finished, and has published a copy. This is sent like a
-- statement of a user, with that row and the seq.
UPDATE {history} SET (state,moved_to,reason,error)=(
    SELECT v->>{moved.state},v->>{moved.group},v->>{moved.reason},ifnull(v->>{moved.error},error) FROM (SELECT ? AS v)
)
WHERE seq=?

-- name: history_prune
-- needed if: (SELECT keep FROM {state}) IS NOT NULL
-- Delete the oldest rows when their time is over, some for every 64th message. A trigger on the history itself would
-- make each copy three times as slow.
CREATE TRIGGER IF NOT EXISTS {history_prune} AFTER DELETE ON {messages} WHEN OLD.seq%64=0
BEGIN
    DELETE FROM {history} WHERE seq IN (
        SELECT h.seq FROM {history} h INDEXED BY {h_done}
        WHERE h.done_at<(SELECT t-keep FROM {state})
        ORDER BY h.done_at,h.seq LIMIT 128
    );
END

-- operation: end_history
history_end, history_prune_end, history_off, history_clear

-- name: history_end
DROP TRIGGER IF EXISTS {history_add}

-- name: history_prune_end
DROP TRIGGER IF EXISTS {history_prune}

-- name: history_off
UPDATE {state} SET keep=NULL, kept_since=NULL

-- name: history_clear
DELETE FROM {history}

-- fragment: past
-- A page of the rows {x}, newest first.
SELECT {fields(h.)},h.attempts,h.due,max(coalesce(h.priority,0),0),h.error
    ,NULL  -- The history has no steps.
    ,h.state,h.token,h.claimed_at,h.done_at,h.expires,h.reason,h.moved_to
FROM {history} h {x}
    h.done_at>=max(:since,{look_at}-(SELECT keep FROM {state}))  -- Hide rows whose time is over.
    AND (h.done_at,h.seq)<(:before_time,:before_seq)
ORDER BY h.done_at DESC,h.seq DESC LIMIT :count

-- name: history_all
-- parameters: now, before_time, before_seq, count, since, bounds
{past(
    INDEXED BY {h_done}
    WHERE (:bounds IS NULL OR h.group_id>=:bounds->>{bounds.first} AND h.group_id<:bounds->>{bounds.end}) AND
)}

-- name: history_group
-- parameters: now, before_time, before_seq, count, since, group
{past(INDEXED BY {h_group} WHERE h.group_id={unwrap(:group)} AND)}

-- name: history_key
-- parameters: now, before_time, before_seq, count, since, key
{past(INDEXED BY {h_key} WHERE h."key"={unwrap(:key)} AND)}

-- name: history_seq
-- parameters: now, before_time, before_seq, count, since, seq
{past(NOT INDEXED WHERE h.seq={unwrap(:seq)} AND)}
