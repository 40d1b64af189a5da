-- The numbers of `stats`.
--
-- parameters: now

-- name: stats_tokens
-- The tokens of running messages.
SELECT m.locked_by FROM {messages} m INDEXED BY {m_lock}
WHERE m.locked_by IS NOT NULL AND m.locked_by<>{PARKED} AND m.lock_expiry>={look_at}
ORDER BY m.group_id,m.lock_expiry LIMIT 10000

-- name: stats_followers
-- The token of each live run, and how many of its messages have no lease of their own.
SELECT f.token,json_array_length(f.seqs) FROM {followers} f WHERE f.until>={look_at} AND {head_holds(f)}

-- name: stats_messages
-- Count all messages and those not due in one index scan.
SELECT count(*), coalesce(sum(k.due>{look_at}),0), {look_at}, (SELECT count(*) FROM {dead})
FROM {messages} k INDEXED BY {m_head}

-- name: stats_held
SELECT
    -- Running messages. A worker handles one message of a run at a time. The others of the run only wait, for their
    -- turn or to be settled.
    count(DISTINCT iif(m.locked_by<>{PARKED},m.group_id,NULL)),
    -- When the oldest of them started.
    min(CASE WHEN m.locked_by<>{PARKED} THEN (
        SELECT g.last_claimed_at FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=m.group_id
    ) END),
    -- Retrying messages.
    coalesce(sum(m.locked_by={PARKED}),0),
    -- Live leases. Each message of a run counts.
    coalesce(sum(m.locked_by<>{PARKED}),0),
    coalesce(sum({sleeps(m)}),0)
FROM {messages} m INDEXED BY {m_lock}
WHERE m.locked_by IS NOT NULL AND m.lock_expiry>={look_at}

-- name: stats_groups
-- One scan of the groups. The settings and the number of workers come along.
SELECT
    count(*),
    coalesce(sum(g.paused<>0),0),
    (SELECT paused FROM {state}),
    (SELECT keep FROM {state}),
    (SELECT count(*) FROM {workers} w WHERE {alive})
FROM {groups} g

-- name: stats_ready
-- Apply the claim's own test to each group not marked as blocked. Also count the groups that only wait for a limit.
{with_reached(1)}
SELECT count(*), min(nullif(max(due,0),0)), (SELECT ifnull(sum({waiting_now}),0) FROM {limits} lim WHERE {going})
FROM (
    SELECT (SELECT k.due {head}) AS due FROM {groups} g
    WHERE {going} AND {unheld} AND {reached_by(g.group_id)} IS NULL
)
WHERE due<={look_at}

-- name: stats_paused
-- The messages of paused groups, except those that count as delayed, running or retrying.
SELECT ifnull(sum(
    (SELECT count(*) FROM {messages} k INDEXED BY {m_head} WHERE k.group_id=g.group_id AND k.due<={look_at})
    -{live({look_at})}
),0)
FROM {groups} g WHERE g.paused

-- name: stats_up_to
-- parameters: groups, seq
-- The messages of some groups up to a seq, for the question before a purge.
SELECT count(*) FROM json_each(:groups) j CROSS JOIN {messages} k INDEXED BY {m_head}
WHERE k.group_id=j.value AND k.seq<=:seq
