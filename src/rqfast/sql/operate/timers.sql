-- Timers publish the runs of schedules and remove messages that have expired. The client that finds a timer due reads
-- the schedules, computes their runs, and sends run_timers. If several clients do so, only the first one has an effect.
--
-- parameters: lane, timers, _, _, _, step_size

-- row: timer
-- :timers has one for each schedule that is due.
name,
expected_at,  -- Its next_at as the client has read it. NULL stands for any, for a run that an operator starts.
next_at,      -- The first run after these.
runs,         -- A list of the next kind of row.
missed        -- The seq of its last run, if that still waits and must be removed.

-- row: timer_run
headers, time

-- operation: run_timers
timer_groups, timer_priority, timer_publish, timer_expiry, timer_new_groups, expire, expire_never,
operate_removes, timer_missed, timer_step, operate_ready, operate_drain, ended_wake, ended_forget, timer_next

-- fragment: runs
-- The timers j whose schedule s still has the expected next run.
json_each(:timers) j
CROSS JOIN {schedules} s ON s.name=j.value->>{timer.name}
    AND (j.value->>{timer.expected_at} IS NULL OR s.next_at=j.value->>{timer.expected_at} AND s.paused=0)

-- fragment: waiting_run
-- The seq of the last run of schedule s, if no handler has begun it and no operator has asked for it.
(
    SELECT w.seq FROM {queued} w
    WHERE w.group_id=s.group_id AND w.rank=0 AND w.due=s.last_at AND w.attempts=0 AND w.parked_until IS NULL
        AND w.headers->>'schedule'=s.name AND w.headers->>'manual' IS NULL
        AND NOT EXISTS(SELECT 1 FROM {steps} WHERE seq=w.seq)
)

-- fragment: expired
-- The next messages whose `expires` has passed, and for which {x} is true.
FROM {expiring} WHERE expires<={t} AND {x} ORDER BY expires,seq LIMIT :step_size

-- name: timer_groups
-- short: its_group=g
-- Save the number of schedules, and the groups of the runs and of the expired messages.
UPDATE {lane} SET done=(SELECT count(*) FROM {runs}), picked=(
    SELECT json_group_array(its_group) FROM (
        SELECT s.group_id AS its_group FROM {runs} WHERE json_array_length(j.value,'$[{timer.runs}]')>0
            OR j.value->>{timer.missed}
        UNION
        SELECT group_id FROM (SELECT group_id {expired(NOT was_claimed)})
        ORDER BY its_group
    )
)
WHERE lane=:lane

-- name: timer_priority
-- As in a publish, only the first message of a group sets its priority. A run that is being replaced does not count.
INSERT INTO {groups}(group_id,priority,turn)
SELECT s.group_id,s.rule->>'priority',{fresh_turn} FROM {runs}
WHERE s.rule->>'priority'>0 AND json_array_length(j.value,'$[{timer.runs}]')>0 AND NOT EXISTS(
    SELECT 1 FROM {places} m WHERE m.group_id=s.group_id AND m.seq IS NOT j.value->>{timer.missed}
)
ON CONFLICT(group_id) DO UPDATE SET priority=excluded.priority

-- fragment: new_runs
{runs} CROSS JOIN json_each(j.value,'$[{timer.runs}]') r

-- name: timer_publish
INSERT INTO {messages}({fields()},due)
SELECT NULL,s.group_id,s.event,0,r.value->>{timer_run.headers},{t},NULL
    ,r.value->>{timer_run.time}  -- A run is due at its own time, so it comes before later messages of its group.
FROM {new_runs} ORDER BY j.key,r.key

-- name: timer_expiry
INSERT INTO {notes}(seq,group_id,expires,valid_until)
SELECT seq,group_id,ends,ends FROM (
    SELECT {last_seq}+1-row_number() OVER (ORDER BY j.key DESC,r.key DESC) AS seq,s.group_id
        ,(r.value->>{timer_run.time})+(s.rule->>'expires') AS ends
    FROM {new_runs}
)
WHERE ends IS NOT NULL

-- name: timer_new_groups
INSERT INTO {groups}(group_id,priority,turn)
SELECT value,0,{fresh_turn} FROM {picked} WHERE 1
ON CONFLICT(group_id) DO UPDATE SET priority=0 WHERE {groups}.priority<0

-- name: expire
-- Messages that nobody has claimed become dead letters.
INSERT INTO {burying} SELECT seq,'expired',error {expired(NOT was_claimed)}

-- name: expire_never
-- Messages that were claimed in time do not expire, unless they come back unused, or their process dies
-- before a handler gets them (queue/expiry.sql).
UPDATE {notes} SET expires=iif({is_untouched},{OVERDUE},NULL) WHERE seq IN (SELECT seq {expired(was_claimed)})

-- name: timer_missed
-- Remove the runs that no worker has taken in time. The run just published can have the same time, but not that seq.
INSERT INTO {removing} SELECT j.value->>{timer.missed} FROM {runs} WHERE j.value->>{timer.missed}={waiting_run}

-- name: timer_step
-- short: timer=c next_run=n last_run=l
-- Set the next run of each schedule.
UPDATE {schedules} SET next_at=ifnull(next_run,next_at), last_at=ifnull(last_run,last_at)
FROM (
    SELECT
        s.name AS id,
        j.value->>{timer.next_at} AS next_run,
        j.value->>'$[{timer.runs}][#-1][{timer_run.time}]' AS last_run
    FROM {runs}
    ORDER BY j.key LIMIT 1000000  -- LIMIT materializes the list.
) timer
WHERE name=timer.id

-- fragment: first_timer
-- short: time=x
(
    SELECT min(time) FROM (
        SELECT min(next_at) AS time FROM {schedules} WHERE paused=0
        UNION ALL
        SELECT min(expires) FROM {notes} INDEXED BY {n_expires} WHERE expires IS NOT NULL
        UNION ALL
        SELECT {t} FROM {ended_limits}
    )
)

-- name: timer_next
-- Find the next timer. It is still due if more messages have expired than one step removes, or if groups wait for a
-- removed limit.
UPDATE {state} SET next_timer={first_timer}

-- name: next_timer
-- parameters: now
-- When the next timer is due, and the time.
SELECT next_timer,{look_at} FROM {state}

-- name: schedules_due
-- parameters: now
SELECT name,next_at,rule,{own_offset},{waiting_run} FROM {schedules} s
WHERE paused=0 AND next_at<={look_at}
ORDER BY next_at,name LIMIT 100
