-- The list of live workers. The writes are sent like statements of a user, so their parameters are a plain ?.

-- row: worker
id, about

-- name: worker_seen
-- short: worker=j
INSERT INTO {workers}(id,started_at,seen_at,about)
SELECT worker->>{worker.id},{t},{t},worker->>{worker.about} FROM (SELECT ? AS worker) WHERE 1
ON CONFLICT(id) DO UPDATE SET seen_at=excluded.seen_at, about=excluded.about

-- name: worker_left
DELETE FROM {workers} WHERE id=?->>{worker.id}

-- fragment: MAX_SILENCE
-- Workers write once a minute.
150

-- fragment: alive
w.seen_at>={look_at}-{MAX_SILENCE}

-- name: workers
-- parameters: now
-- The live workers, in the order of their start.
SELECT w.id,w.started_at,w.seen_at,w.about FROM {workers} w WHERE {alive} ORDER BY w.started_at,w.id

-- name: live_subscriptions
-- parameters: now
SELECT w.about->>'subscriptions' FROM {workers} w WHERE {alive}
