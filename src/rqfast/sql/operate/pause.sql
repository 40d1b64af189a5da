-- Pausing, resuming and releasing.
--
-- parameters: lane, groups

-- operation: pause
pause_group

-- name: pause_group
-- An empty group gets a row too, so that its later messages are paused.
INSERT INTO {groups}(group_id,priority,turn,ready_at,paused)
SELECT j.value,-1,s.fresh,{PAUSED},1  -- Priority -1 means not yet set.
FROM {state} s CROSS JOIN json_each(:groups) j WHERE 1
ON CONFLICT(group_id) DO UPDATE SET paused=1, ready_at={PAUSED}, waits_for=NULL

-- operation: resume
resume_group, pick_group, operate_ready, operate_drain

-- name: resume_group
UPDATE {groups} INDEXED BY {g_key} SET
    paused=0,
    priority=max(priority,0)  -- Replace -1, which only a paused group can have.
WHERE group_id IN (SELECT value FROM json_each(:groups))

-- name: pick_group
UPDATE {lane} SET picked=:groups WHERE lane=:lane

-- operation: pause_queue
pause_queue

-- name: pause_queue
-- Stop all claims. Everything else continues.
UPDATE {state} SET paused=1

-- operation: resume_queue
resume_queue

-- name: resume_queue
-- Groups paused on their own stay paused.
UPDATE {state} SET paused=0

-- operation: release
release_count, release_parked, release, operate_ready

-- name: release_count
-- Leases that have ended count, as their holders could still settle.
UPDATE {lane} SET picked=:groups, done=(
    SELECT total(messages) FROM {leases} WHERE group_id IN (SELECT value FROM json_each(:groups))
)+(
    SELECT count(*) FROM {parked_at({t})} AND group_id IN (SELECT value FROM json_each(:groups))
)
WHERE lane=:lane

-- name: release_parked
UPDATE {notes} INDEXED BY {n_parked} SET parked_until=NULL
WHERE parked_until IS NOT NULL AND group_id IN (SELECT value FROM json_each(:groups))

-- name: release
-- The attempts count, since work had begun.
UPDATE {groups} INDEXED BY {g_key} SET {interrupt} WHERE group_id IN (SELECT value FROM {picked})

-- operation: release_held
release_pick, release, operate_ready

-- row: held
-- The fields of :call.
token_start, groups

-- name: release_pick
-- parameters: lane, call
-- Pick those of the groups that a worker still holds. Its lease may have expired since the caller has seen it, and
-- another worker may be handling the message now.
UPDATE {lane} SET done=0, picked=(
    SELECT json_group_array(group_id) FROM {groups} INDEXED BY {g_key}
    WHERE group_id IN (SELECT value FROM json_each(:call->{held.groups}))
        AND lease_end>={t} AND instr(token,:call->>{held.token_start})=1
)
WHERE lane=:lane
