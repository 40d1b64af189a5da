-- Returning dead letters to the queue, and dropping them.
--
-- parameters: lane, group, seqs, lowest_seq, highest_seq, step_size

-- operation: redrive
redrive_pick_all, redrive_insert, redrive_notes, redrive_groups, redrive_ready, redrive_delete

-- operation: redrive_group
redrive_pick_group, redrive_insert, redrive_notes, redrive_groups, redrive_ready, redrive_delete

-- operation: redrive_seqs
redrive_pick_seqs, redrive_insert, redrive_notes, redrive_groups, redrive_ready, redrive_delete

-- fragment: redrive_pick
-- parameters: lane, group, _, after, began_at, step_size
-- short: dead_seq=s
-- Save the next dead letters {x}, by seq.
UPDATE {lane} SET base=coalesce(:began_at,{t}), (done,upto,picked)=(
    SELECT count(*), iif(count(*)=:step_size,max(dead_seq),NULL), json_group_array(dead_seq) FROM (
        SELECT d.seq AS dead_seq FROM {dead} d {x}
            AND d.seq>:after
            AND d.died_at<=coalesce(:began_at,{t})  -- Skip those that died after the call began.
        ORDER BY d.seq LIMIT :step_size
    )
)
WHERE lane=:lane

-- name: redrive_pick_all
{redrive_pick(NOT INDEXED WHERE 1)}

-- name: redrive_pick_group
{redrive_pick(INDEXED BY {x_group} WHERE d.group_id={unwrap(:group)})}

-- name: redrive_pick_seqs
-- short: dead_seq=s
-- Save those of the seqs that exist.
UPDATE {lane} SET (done,picked)=(
    SELECT count(*), json_group_array(dead_seq) FROM (
        SELECT d.seq AS dead_seq FROM {dead} d
        WHERE d.seq BETWEEN :lowest_seq AND :highest_seq AND d.seq IN (SELECT value FROM json_each(:seqs))
            AND (:group IS NULL OR d.group_id={unwrap(:group)})
        ORDER BY d.seq LIMIT :step_size
    )
)
WHERE lane=:lane

-- fragment: picked_rows
-- The saved rows of the table {x}, as d. A replay uses this fragment and the next four for the history.
{picked} j CROSS JOIN {x} d NOT INDEXED ON d.seq=j.value

-- fragment: return_messages
-- Keep seqs and due times, so they come in their old order, before newer messages.
INSERT INTO {messages}({fields()},due) SELECT {fields(d.)},d.due FROM {picked_rows({x})}

-- fragment: return_notes
-- Keep the error and the expiry that the query {x} has for them. They are not part of a run that their group has now.
INSERT INTO {notes}(seq,group_id,error,expires,valid_until,outside)
SELECT seq,group_id,error,expires,expires,run FROM (
    SELECT *,(SELECT token FROM {groups} WHERE group_id=r.group_id AND newest IS NOT NULL) AS run FROM ({x}) r
)
WHERE coalesce(error,expires,run) IS NOT NULL

-- fragment: return_groups
-- A deleted group returns with the highest priority of its rows.
INSERT INTO {groups}(group_id,priority,turn)
SELECT d.group_id,max(ifnull(max(d.priority),0),0),{fresh_turn}
FROM {picked_rows({x})} WHERE 1
GROUP BY d.group_id
ORDER BY min(d.seq)
ON CONFLICT(group_id) DO UPDATE SET priority=excluded.priority WHERE {groups}.priority<0

-- fragment: delete_picked
DELETE FROM {x}
WHERE seq IN (SELECT value FROM {picked})
    AND seq BETWEEN (SELECT min(value) FROM {picked}) AND (SELECT max(value) FROM {picked})

-- name: redrive_insert
{return_messages({dead})}

-- name: redrive_notes
{return_notes(SELECT d.seq,d.group_id,d.error,NULL AS expires FROM {picked_rows({dead})})}

-- name: redrive_groups
{return_groups({dead})}

-- name: redrive_ready
INSERT INTO {refreshing} SELECT DISTINCT (SELECT group_id FROM {dead} WHERE seq=value) FROM {picked}

-- name: redrive_delete
{delete_picked({dead})}

-- operation: drop
drop_count, dedup_index, drop_forget, drop_steps, drop

-- fragment: drop_rows
seq BETWEEN :lowest_seq AND :highest_seq AND seq IN (SELECT value FROM json_each(:seqs))

-- name: drop_count
UPDATE {lane} SET done=(SELECT count(*) FROM {dead} WHERE {drop_rows}) WHERE lane=:lane

-- name: drop_forget
{forget(FROM {dead} WHERE {drop_rows})}

-- name: drop_steps
DELETE FROM {steps} WHERE seq IN (SELECT seq FROM {dead} WHERE {drop_rows})

-- name: drop
DELETE FROM {dead} WHERE {drop_rows}

-- name: traceback_save
-- The same transaction has stored the dead letter. This is sent like a statement of a user.
UPDATE {dead} SET traceback=? WHERE seq=?
