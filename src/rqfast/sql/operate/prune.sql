-- Deleting rows whose time is over. Clients do it when they open a queue, and once an hour (backends/upkeep.py).
--
-- Each statement deletes few enough rows for a short transaction. Dedup ids and the history can grow faster than
-- that, so the requests that add to them also prune them.
--
-- parameters: now

-- operation: prune
prune_dedup, prune_history, prune_replayed, prune_crashed, prune_workers, prune_reports

-- fragment: PRUNE_STEP
2000

-- name: prune_dedup
{delete_ids({expired_ids({look_at})} LIMIT {PRUNE_STEP})}

-- fragment: old_history
FROM {history} h INDEXED BY {h_done} WHERE h.done_at<{look_at}-(SELECT keep FROM {state})

-- name: prune_history
DELETE FROM {history} WHERE seq IN (SELECT h.seq {old_history} ORDER BY h.done_at,h.seq LIMIT {PRUNE_STEP})

-- fragment: old_replayed
FROM {replayed} r INDEXED BY {r_forget} WHERE r.forget_at<{x}

-- name: prune_replayed
DELETE FROM {replayed}
WHERE seq IN (SELECT r.seq {old_replayed({look_at})} ORDER BY r.forget_at,r.seq LIMIT {PRUNE_STEP})

-- name: prune_crashed
-- A row stays if another program removes its row of a user table after the crash. Forget it after 30 days.
DELETE FROM {crashed} INDEXED BY {c_at} WHERE at<{look_at}-2592000

-- fragment: day_ago
{look_at}-86400

-- name: prune_workers
-- Delete workers that have been silent for a day.
DELETE FROM {workers} WHERE seen_at<{day_ago}

-- name: prune_reports
-- While a subscription of this queue is paused, all reports stay. They say which groups no other subscription serves.
DELETE FROM {reports} INDEXED BY {r_seen} WHERE seen_at<{look_at}-{WEEK} AND NOT EXISTS(
    SELECT 1 FROM {reports} r, json_each(r.subscriptions) WHERE value->>'name' IN rqfast_paused
)

-- name: prune_lanes
-- parameters: now, start
-- Delete lanes unused for a day. Their clients are gone. An index would slow down each request, and reading all lanes
-- would slow down each of many short-lived clients. So this reads the first ones, and those from a random name on.
DELETE FROM {lane} WHERE lane IN (
    SELECT lane FROM (
        SELECT * FROM (SELECT lane,at FROM {lane} ORDER BY lane LIMIT 250)
        UNION ALL
        SELECT * FROM (SELECT lane,at FROM {lane} WHERE lane>=:start ORDER BY lane LIMIT 250)
    )
    WHERE at<{day_ago}
)

-- name: prune_left
-- The :start of the next round, or NULL if no table needs one.
SELECT ifnull(
    (SELECT min(lane) FROM {lane} WHERE at<{day_ago})
    ,iif(
        EXISTS({expired_ids({look_at})}) OR EXISTS(SELECT 1 {old_history}) OR EXISTS(SELECT 1 {old_replayed(:now)})
        ,'',NULL
    )
)
