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
operate_removes, delete_count, dedup_index, delete_forget, delete, operate_ready, operate_drain

-- name: delete_count
UPDATE {lane} SET (done,picked)=(
    SELECT count(*),json_group_array(m.group_id) FROM {idle} m WHERE m.seq=:seq
)
WHERE lane=:lane

-- fragment: deleted
FROM {idle} WHERE seq=:seq

-- name: delete_forget
{forget({deleted})}

-- name: delete
INSERT INTO {removing} SELECT seq {deleted}

-- operation: dead_letter
delete_count, dead_letter, operate_ready, operate_drain

-- name: dead_letter
-- The message keeps its dedup id.
INSERT INTO {burying} SELECT seq,'moved by an operator',(SELECT error FROM {notes} WHERE seq=:seq) {deleted}

-- operation: purge
operate_removes, purge_group_count, dedup_index, purge_group_forget, purge_group, operate_ready, operate_drain

-- operation: purge_history
operate_removes, purge_group_count, dedup_index, purge_group_forget, purge_group, operate_ready, operate_drain,
history_forget

-- fragment: next_places
-- The next messages to delete, among the places {x}.
FROM (
    SELECT group_id,seq FROM {places} k {x} AND +seq<={seq_at_start} AND (SELECT 1 FROM {idle} WHERE seq=k.seq)
    ORDER BY group_id,rank,due,k.seq LIMIT :step_size
)

-- fragment: count_step
-- Save the number of the messages {x}, and their groups. A step that is not full is the last one.
UPDATE {lane} SET base={seq_at_start}, (done,upto,picked)=(
    SELECT count(*), iif(count(*)=:step_size,max(seq),NULL), json_group_array(DISTINCT group_id) {x}
)
WHERE lane=:lane

-- fragment: group_rows
{next_places(WHERE group_id={unwrap(:name)})}

-- name: purge_group_count
{count_step({group_rows})}

-- name: purge_group_forget
{forget({group_rows})}

-- name: purge_group
INSERT INTO {removing} SELECT seq {group_rows}

-- name: history_forget
-- Delete what is known of a group.
DELETE FROM {history} WHERE group_id={unwrap(:name)}

-- operation: purge_queue
operate_removes, purge_queue_step, purge_queue_count, dedup_index, purge_queue_forget,
purge_queue, operate_ready, operate_drain

-- fragment: queue_rows
-- The messages that this step deletes.
FROM {idle} WHERE seq>:after AND seq<={noted(coalesce(upto,base))}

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
UPDATE {lane} SET (done,picked)=(SELECT count(*), json_group_array(DISTINCT group_id) {queue_rows}) WHERE lane=:lane

-- name: purge_queue_forget
{forget({queue_rows})}

-- name: purge_queue
INSERT INTO {removing} SELECT seq {queue_rows}

-- operation: cancel
operate_removes, cancel_count, dedup_index, cancel_forget, cancel, operate_ready, operate_drain

-- fragment: key_rows
{next_places(INDEXED BY {p_key} WHERE "key"={unwrap(:name)})}

-- name: cancel_count
{count_step({key_rows})}

-- name: cancel_forget
{forget({key_rows})}

-- name: cancel
INSERT INTO {removing} SELECT seq {key_rows}
