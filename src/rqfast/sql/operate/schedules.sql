-- Declaring, pausing and listing schedules. timers.sql runs them.
--
-- parameters: lane, names

-- operation: schedule
schedule, timer_next

-- row: schedule
name,
next_at,  -- Only for a cron expression, by the time of day.
group, event, rule

-- fragment: is_cron
typeof({x}->>'when')='text'

-- fragment: day_ahead
(SELECT day_offset FROM {state})

-- fragment: own_offset
-- The table has the queue's time. Adding this gives the time that the rule of a schedule counts in.
iif({is_cron(rule)},{day_ahead},0)

-- fragment: timing
({x}->>'when',{x}->>'tz')

-- fragment: is_served
-- True if the service that has declared the schedule `s` is alive, and still has that job.
EXISTS(
    SELECT 1 FROM {workers} live,json_each(about,'$.subscriptions') j
    WHERE seen_at>={t}-{MAX_SILENCE} AND about->>'name'=s.rule->>'worker' AND j.value->>'name'=s.name
)

-- name: schedule
-- parameters: _, rows
INSERT INTO {schedules} AS s(name,next_at,group_id,event,rule)
SELECT value->>{schedule.name}
    ,iif(
        {is_cron(value->>{schedule.rule})},(value->>{schedule.next_at})-{day_ahead}
        ,CAST({t} AS INT)+(value->>{schedule.rule}->>'when')
    )
    ,value->>{schedule.group},value->>{schedule.event},value->>{schedule.rule}
FROM json_each(:rows) WHERE 1
ON CONFLICT(name) DO UPDATE SET
    -- Only new times move the next run, and not if it is due.
    next_at=iif(next_at<={t} OR {timing(rule)} IS {timing(excluded.rule)},next_at,excluded.next_at),
    group_id=excluded.group_id, event=excluded.event, rule=excluded.rule
-- Of two services that start together, the first keeps the job. The second reads that, and stops.
WHERE excluded.rule->>'worker' IS NULL OR excluded.rule->>'worker'=s.rule->>'worker' OR NOT {is_served}

-- fragment: scheduled
name IN (SELECT value FROM json_each(:names))

-- name: schedule_count
UPDATE {lane} SET done=(SELECT count(*) FROM {schedules} WHERE {scheduled}) WHERE lane=:lane

-- operation: unschedule
schedule_count, unschedule, timer_next

-- name: unschedule
DELETE FROM {schedules} WHERE {scheduled}

-- operation: pause_schedule
schedule_count, pause_schedule, timer_next

-- name: pause_schedule
UPDATE {schedules} SET paused=1 WHERE {scheduled}

-- operation: resume_schedule
schedule_count, resume_schedule, timer_next

-- name: resume_schedule
-- Its next run is the one that was due first, so catch_up decides about those that were missed.
UPDATE {schedules} SET paused=0 WHERE {scheduled}

-- name: schedules
SELECT name,group_id,event,rule,next_at+{own_offset},last_at+{own_offset},paused FROM {schedules} ORDER BY name

-- name: schedule_states
-- parameters: names
-- What a worker needs to know about some schedules. See `Stored` in worker/lifecycle/schedules.py.
SELECT name,group_id,rule,next_at,last_at,paused
    ,NOT {going} OR EXISTS(SELECT 1 FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=s.group_id AND g.paused)
    ,{waiting_run},{is_served}
FROM {schedules} s WHERE {scheduled}

-- name: day_offset_read
SELECT day_offset,t FROM {state}

-- name: cron_schedules
-- parameters: offset, tolerance
-- The schedules that follow the time of day, if the stored offset is wrong.
SELECT name,next_at+{day_ahead},rule,last_at IS NOT NULL FROM {schedules}
WHERE abs(:offset-{day_ahead})>:tolerance AND {is_cron(rule)}

-- operation: correct_day
-- The time of day has moved against the queue's time. Several clients can send this at once.
day_earlier_runs, day_shift, day_store, timer_next

-- row: correction
offset,
earlier  -- A list of the next kind of row, for the schedules that have an earlier run now.

-- row: earlier_run
-- Both times are by the time of day.
name, expected_at, next_at

-- name: day_earlier_runs
-- parameters: _, correction
UPDATE {schedules} SET next_at=(j.value->>{earlier_run.next_at})-{day_ahead}
FROM json_each(:correction,'$[{correction.earlier}]') j
WHERE name=j.value->>{earlier_run.name} AND next_at+{day_ahead}=j.value->>{earlier_run.expected_at}

-- name: day_shift
-- parameters: _, correction
-- Each next run keeps its time of day.
UPDATE {schedules} SET next_at=next_at+{day_ahead}-(:correction->>{correction.offset}) WHERE {is_cron(rule)}

-- name: day_store
-- parameters: _, correction
UPDATE {state} SET day_offset=:correction->>{correction.offset}
