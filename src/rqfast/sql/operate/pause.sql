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
operate_followers, release_count, release, operate_ready

-- fragment: of_ended_run
-- True if message m is left of a run that has ended. Its token owns nothing.
({is_run(m)} AND m.locked_by NOT GLOB '*+'||(
    SELECT g.turn FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=m.group_id
))

-- name: release_count
UPDATE {lane} SET picked=:groups, done=(
    SELECT count(*) FROM {messages} m INDEXED BY {m_lock}
    WHERE m.group_id IN (SELECT value FROM json_each(:groups)) AND m.locked_by IS NOT NULL
        AND (m.locked_by<>{PARKED} OR m.lock_expiry>={t})  -- Expired leases count, as their holders could still settle.
        AND NOT {of_ended_run}
)
WHERE lane=:lane

-- name: release
-- Keep attempts, since work had begun.
UPDATE {messages} INDEXED BY {m_lock} SET locked_by=NULL, lock_expiry=0
WHERE group_id IN (SELECT value FROM json_each(:groups)) AND locked_by IS NOT NULL

-- operation: release_held
release_pick, release_followers, release_picked, operate_ready

-- row: held
-- The fields of :call.
token_start, groups

-- name: release_pick
-- parameters: lane, call
-- Pick those of the groups that a worker still holds. Its lease may have expired since the caller has seen it, and
-- another worker may be handling the message now.
UPDATE {lane} SET done=0, picked=(
    SELECT json_group_array(DISTINCT m.group_id) FROM {messages} m INDEXED BY {m_lock}
    WHERE m.group_id IN (SELECT value FROM json_each(:call->{held.groups})) AND {running(m)}
        AND instr(m.locked_by,:call->>{held.token_start})=1 AND NOT {of_ended_run}
)
WHERE lane=:lane

-- name: release_followers
-- parameters: lane
-- Same as operate_followers, for the saved groups.
DELETE FROM {followers} INDEXED BY {f_group} WHERE group_id IN (SELECT value FROM {picked})

-- name: release_picked
-- parameters: lane, call
UPDATE {messages} INDEXED BY {m_lock} SET locked_by=NULL, lock_expiry=0
WHERE group_id IN (SELECT value FROM {picked}) AND locked_by IS NOT NULL
    AND instr(locked_by,:call->>{held.token_start})=1
