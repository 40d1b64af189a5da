-- Counts the messages in tables of versions 1 to 3, without the upgrade that would lock their own processes out.
--
-- parameters: now

-- name: counts
-- The columns are those of `_COUNTS` in cli/common/queue_stats.py.
WITH held AS (
    SELECT group_id, locked_by={PARKED} AS parked FROM {messages} INDEXED BY {m_lock}
    WHERE locked_by IS NOT NULL AND lock_expiry>={look_at}
), ready AS (
    SELECT (SELECT k.due {head}) AS due FROM {groups} g
    WHERE {going} AND g.ready_at<={look_at} AND g.paused=0 AND NOT {live({look_at})} AND due<={look_at}
)
SELECT
    (SELECT count(*) FROM {messages}),
    (SELECT count(*) FROM ready),
    (SELECT count(DISTINCT group_id) FROM held WHERE NOT parked) AS running,
    (SELECT count(*) FROM held WHERE NOT parked) AS in_work,
    (SELECT count(*) FROM held WHERE parked) AS retrying,
    (SELECT count(*) FROM {messages} INDEXED BY {m_head} WHERE due>{look_at}) AS delayed,
    (SELECT count(*) FROM {groups} WHERE paused OR NOT {going}),
    (SELECT count(*) FROM {dead}),
    (SELECT count(*) FROM {groups}),
    {look_at}-(SELECT min(due) FROM ready WHERE due>0) AS oldest_ready_age,
    max(0.0,{look_at}-(
        SELECT min(last_claimed_at) FROM {groups} WHERE group_id IN (SELECT group_id FROM held WHERE NOT parked)
    )) AS oldest_running_age,
    NOT {going} AS queue_paused

-- name: history_and_workers
-- Only version 3 has these.
SELECT keep, (SELECT count(*) FROM {workers} w WHERE {alive}) FROM {state}
