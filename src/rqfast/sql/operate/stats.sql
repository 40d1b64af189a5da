-- The numbers of `stats`.
--
-- parameters: now

-- name: stats_tokens
-- The tokens of running messages, each with their number.
SELECT token,sum(messages) FROM {leases} WHERE lease_end>={look_at} GROUP BY token

-- name: stats_held
SELECT
    -- Running messages. A worker handles one message of a run at a time. The others of the run only wait, for their
    -- turn or to be settled.
    count(*),
    -- When the oldest of them started.
    min(last_claimed_at),
    -- Retrying messages.
    (SELECT count(*) FROM {parked_at({look_at})}),
    -- Leased messages, with all of each run.
    ifnull(sum(messages),0),
    (SELECT ifnull(sum({sleeps({notes})}),0) FROM {parked_at({look_at})})
FROM {leases} WHERE lease_end>={look_at}

-- name: stats_queue
-- The time, the settings, and the numbers that need no scan.
SELECT {look_at},paused,keep,(SELECT count(*) FROM {dead}),(SELECT count(*) FROM {workers} w WHERE {alive})
    ,(SELECT count(*) FROM {groups} INDEXED BY {g_due} WHERE ready_at<>0 AND ready_at={PAUSED})
FROM {state}

-- name: stats_ready
-- The messages, those that are not due, the groups, those that only wait for a limit, the ready ones, and when the
-- oldest of these became ready. ready.sql explains how.
{with_reached(1)}, {tally({sampled_due})}
SELECT (SELECT all_messages FROM sizes)
    ,iif((SELECT are_few FROM sizes),{not_due},(SELECT count(*) FROM unusual WHERE due>(SELECT {look_at})))
    ,{group_counts}
FROM tally WHERE {going}

-- fragment: not_due
(SELECT count(*) FROM {places} WHERE due>(SELECT {look_at}))

-- fragment: group_counts
(SELECT all_groups FROM sizes)
,ifnull(sum(n) FILTER(WHERE limited_by IS NOT NULL),0)
,ifnull(sum(n) FILTER(WHERE limited_by IS NULL),0)
,min(due) FILTER(WHERE limited_by IS NULL AND due>0)

-- name: stats_up_to
-- parameters: groups, seq
-- The messages of some groups up to a seq, for the question before a purge.
SELECT count(*) FROM json_each(:groups) j CROSS JOIN {places} k
WHERE k.group_id=j.value AND k.seq<=:seq
