-- Returning handled messages from the history to the queue (transport/operating/replay.py). A read finds the messages
-- of each step, so searching a large history holds up no claim. The step then moves them as a redrive does.
--
-- parameters: lane, call, seqs, lowest_seq, highest_seq

-- row: replay
-- The fields of :call.
since, until, min_priority,
began_at,    -- Messages that are handled during the call stay out.
holder       -- the seq of the message that blocks its group until the next step, if any

-- fragment: listed_time
-- The time {x} as the column `earlier` of {replayed} has it.
','||CAST(({x})*1e6 AS INT)||','

-- fragment: valid_at
-- True if the row d of the history has not expired at {x}.
ifnull(d.expires>{x},1)

-- fragment: to_replay
-- True if the call returns the row d of the history, unless it has expired.
+d.done_at BETWEEN :call->>{replay.since} AND min(:call->>{replay.until},:call->>{replay.began_at})
AND d.state='done' AND max(ifnull(d.priority,0),0)>=:call->>{replay.min_priority}
AND NOT EXISTS(
    SELECT 1 FROM {replayed} r
    WHERE r.seq=d.seq AND (r.until=:call->>{replay.until} OR instr(r.earlier,{listed_time(:call->>{replay.until})}))
)

-- name: replay_history
-- parameters: now
-- The time, how long the history is kept, and since when it is complete.
SELECT {look_at},keep,{history_start({look_at})} FROM {state}

-- name: replay_count
-- parameters: now, call, ranges
-- How many messages are valid, and how many have expired. :ranges is a list of bounds that do not overlap.
SELECT total({valid_at({look_at})}),total(NOT {valid_at({look_at})})
FROM json_each(:ranges) j CROSS JOIN {history} d INDEXED BY {h_group}
WHERE d.group_id>=j.value->>{bounds.first} AND d.group_id<j.value->>{bounds.end} AND {to_replay}

-- name: replay_page
-- parameters: call, bounds, done_at, seq, count
-- The messages after this position in the first group, group by group.
SELECT d.group_id,d.done_at,d.seq,ifnull(d.expires,{NEVER})
    ,length(CAST(d.event AS BLOB))+ifnull(length(CAST(d.headers AS BLOB)),0)
FROM {history} d INDEXED BY {h_group}
WHERE (d.group_id,d.done_at,d.seq)>(:bounds->>{bounds.first},:done_at,:seq)
    AND d.group_id<:bounds->>{bounds.end} AND {to_replay} AND {valid_at(:call->>{replay.began_at})}
ORDER BY d.group_id,d.done_at,d.seq LIMIT :count

-- operation: replay
replay_pick, replay_insert, replay_notes, replay_groups, replay_unblock, replay_block, replay_ready, replay_remember,
replay_delete, timer_next

-- name: replay_pick
-- Check each message again, because it may have expired since the read, or another call may have returned it.
UPDATE {lane} SET (done,picked)=(
    SELECT count(*),json_group_array(j.value) FROM json_each(:seqs) j
    WHERE EXISTS(SELECT 1 FROM {history} d WHERE d.seq=j.value AND {to_replay} AND {valid_at({t})})
)
WHERE lane=:lane

-- name: replay_insert
{return_messages({history})}

-- name: replay_notes
{return_notes(SELECT d.seq,d.group_id,NULL AS error,d.expires FROM {picked_rows({history})})}

-- name: replay_groups
{return_groups({history})}

-- fragment: UNFINISHED
-- The error of the message that blocks its group. Operators see it as the reason.
'waiting for the rest of a replay'

-- fragment: step_groups
-- The groups of this step, also those whose messages have all expired since the read.
SELECT DISTINCT (SELECT group_id FROM {history} WHERE seq=j.value) FROM json_each(:seqs) j

-- name: replay_unblock
UPDATE {notes} INDEXED BY {n_parked} SET parked_until=NULL, error=NULL
WHERE group_id IN ({step_groups})
    AND (:call->>{replay.holder} IS NULL OR {noted(done)})  -- An empty step has no other message to block the group.
    AND parked_until IS NOT NULL AND error={UNFINISHED} AND attempts=0

-- name: replay_block
-- A group that needs several steps is parked between them. Otherwise a quick worker could reach its newer messages
-- before all old ones are back. If the call is interrupted, the group continues after a minute.
INSERT INTO {notes}(seq,group_id,parked_until,error)
SELECT seq,group_id,{t}+60,{UNFINISHED} FROM {messages}
WHERE seq=(SELECT value FROM {picked} WHERE value=:call->>{replay.holder})
ON CONFLICT(seq) DO UPDATE SET parked_until=excluded.parked_until,error=excluded.error

-- name: replay_ready
INSERT INTO {refreshing} {step_groups}

-- name: replay_remember
-- If `until` is still to come, the messages can be handled again before it, and a repetition must skip them. That
-- matters until the history forgets them. An `until` in the far future counts as 30 days here.
INSERT INTO {replayed}(seq,until,forget_at)
SELECT j.value,:call->>{replay.until},min(:call->>{replay.until},s.t+2592000)+ifnull(s.keep,0)
FROM {state} s CROSS JOIN {picked} j
WHERE :call->>{replay.until}>=s.t
ON CONFLICT(seq) DO UPDATE SET
    earlier=ifnull(earlier,'')||{listed_time(until)}, until=excluded.until, forget_at=max(forget_at,excluded.forget_at)

-- name: replay_delete
{delete_picked({history})}
