-- Removing messages: one, those of a group, all, or those with a key. Running messages stay. :name is the group or the
-- key.
--
-- parameters: lane, name, seq, after, base, step_size

-- name: operate_removes
-- Tell the history that messages are deleted, not handled.
UPDATE {state} SET removing=1

-- name: dedup_index
-- Dedup ids by the seq of their message. The first call that removes messages creates this index, so other queues
-- need not maintain it.
CREATE INDEX IF NOT EXISTS {d_seq} ON {dedup}(seq)

-- fragment: forget
-- Forget the dedup ids of the messages in {x}, or a publish with the same id would be dropped.
DELETE FROM {dedup} INDEXED BY {d_seq} WHERE seq IN (SELECT seq {x})

-- row: purged
-- The :name of a purge can also have the last seq to delete.
group, up_to

-- fragment: seq_at_start
-- The last seq when the call began, or the one that the caller gave. Later messages stay.
coalesce(:base,:name->>{purged.up_to},{last_seq})

-- operation: delete
operate_removes, operate_followers, delete_count, dedup_index, delete_forget, delete, operate_ready, operate_drain

-- name: delete_count
UPDATE {lane} SET (done,picked)=(
    SELECT count(*),json_group_array(m.group_id) FROM {messages} m WHERE m.seq=:seq AND NOT {running(m)}
)
WHERE lane=:lane

-- fragment: deleted
FROM {messages} WHERE seq=:seq AND NOT {running({messages})}

-- name: delete_forget
{forget({deleted})}

-- name: delete
DELETE {deleted}

-- operation: dead_letter
operate_followers, delete_count, dead_letter, delete, operate_ready, operate_drain

-- name: dead_letter
-- Copy the message to the dead letters. The delete that follows keeps its dedup id.
INSERT INTO {dead}({fields()},attempts,due,priority,reason,error,died_at)
SELECT {fields(m.)},m.attempts,m.due
    ,(SELECT max(g.priority,0) FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=m.group_id)
    ,'moved by an operator',m.error,{t}
FROM {messages} m
WHERE m.seq=:seq AND NOT {running(m)}

-- operation: purge
operate_removes, operate_followers, purge_group_count, purge_group_last, dedup_index, purge_group_forget, purge_group,
purge_group_end, operate_ready, operate_drain

-- operation: purge_history
operate_removes, operate_followers, purge_group_count, purge_group_last, dedup_index, purge_group_forget, purge_group,
purge_group_end, operate_ready, operate_drain, history_forget

-- fragment: group_rows
-- The next messages of the group to delete.
(
    SELECT k.rank,k.due,k.seq FROM {messages} k INDEXED BY {m_head}
    WHERE k.group_id={unwrap(:name)} AND k.seq<={seq_at_start} AND NOT {running(k)}
    ORDER BY k.rank,k.due,k.seq LIMIT :step_size
)

-- name: purge_group_count
-- Save their number.
UPDATE {lane} SET picked=json_array({unwrap(:name)}), base={seq_at_start}, done=(SELECT count(*) FROM {group_rows})
WHERE lane=:lane

-- name: purge_group_last
-- Save the last of them.
UPDATE {lane} SET upto=(SELECT seq FROM {group_rows} ORDER BY rank DESC,due DESC,seq DESC LIMIT 1)
WHERE lane=:lane

-- fragment: purged_of_group
-- The same messages as a range of the index, so that statistics never cause a table scan.
FROM {messages} INDEXED BY {m_head}
WHERE group_id={unwrap(:name)}
    AND (rank,due,seq)<=(SELECT k.rank,k.due,k.seq FROM {messages} k WHERE k.seq={noted(upto)})
    AND seq<={noted(base)}
    AND NOT {running({messages})}

-- name: purge_group_forget
{forget({purged_of_group})}

-- name: purge_group
DELETE {purged_of_group}

-- name: purge_group_end
-- A step that is not full is the last one.
UPDATE {lane} SET upto=NULL WHERE lane=:lane AND done<:step_size

-- name: history_forget
-- Delete what is known of a group.
DELETE FROM {history} WHERE group_id={unwrap(:name)}

-- operation: purge_queue
operate_removes, operate_all_followers, purge_queue_step, purge_queue_count, dedup_index, purge_queue_forget,
purge_queue, operate_ready, operate_drain

-- fragment: queue_rows
-- True if this step deletes message {x}.
{x}.seq>:after AND {x}.seq<={noted(coalesce(upto,base))} AND NOT {running({x})}

-- name: purge_queue_step
-- Save where this step ends. Running messages count too, so every step is short.
UPDATE {lane} SET base={seq_at_start}, upto=(
    SELECT iif(count(*)=:step_size,max(seq),NULL) FROM (
        SELECT k.seq FROM {messages} k WHERE k.seq>:after AND k.seq<={seq_at_start}
        ORDER BY k.seq LIMIT :step_size
    )
)
WHERE lane=:lane

-- name: purge_queue_count
UPDATE {lane} SET (done,picked)=(
    SELECT count(*), json_group_array(DISTINCT k.group_id) FROM {messages} k WHERE {queue_rows(k)}
)
WHERE lane=:lane

-- name: purge_queue_forget
{forget(FROM {messages} WHERE {queue_rows({messages})})}

-- name: purge_queue
DELETE FROM {messages} WHERE {queue_rows({messages})}

-- operation: cancel
operate_removes, cancel_count, dedup_index, cancel_forget, cancel, operate_ready, operate_drain

-- fragment: key_rows
-- The next messages with the key to delete.
FROM (
    SELECT k.group_id,k.seq FROM {messages} k INDEXED BY {m_key}
    WHERE k."key"={unwrap(:name)} AND k.seq<={seq_at_start} AND NOT {running(k)}
    ORDER BY k.group_id,k.rank,k.due,k.seq LIMIT :step_size
)

-- name: cancel_count
-- A step that is not full is the last one.
UPDATE {lane} SET base={seq_at_start}, (done,upto,picked)=(
    SELECT count(*), iif(count(*)=:step_size,max(seq),NULL), json_group_array(DISTINCT group_id) {key_rows}
)
WHERE lane=:lane

-- name: cancel_forget
{forget({key_rows})}

-- name: cancel
INSERT INTO {removing} SELECT seq {key_rows}
