-- Which subscriptions a queue has, and what waits for them.

-- fragment: WEEK
604800

-- row: reporter
id, digest

-- name: report_keep
-- short: worker=j
-- Runs after worker_seen, and before worker_left. It is sent like a statement of a user.
INSERT OR REPLACE INTO {reports}(digest,started_at,seen_at,subscriptions)
SELECT worker->>{reporter.digest},w.started_at,{t},w.about->>'subscriptions'
FROM (SELECT ? AS worker)
CROSS JOIN {workers} w ON w.id=worker->>{reporter.id}

-- fragment: all_reports
SELECT w.about->>'subscriptions',sum({alive}),max(w.started_at),max(w.seen_at),max(w.seen_at)>={look_at}-{WEEK}
FROM {workers} w GROUP BY 1
UNION ALL
SELECT subscriptions,0,started_at,seen_at,seen_at>={look_at}-{WEEK} FROM {reports}

-- name: stats_reports
-- parameters: now
-- Each different report, with its number of live workers, its last start, its last time, and whether that is recent.
{all_reports}

-- fragment: with_parts
-- parameters: now, selections
WITH parts(position,low,high,least) AS MATERIALIZED (
    SELECT key,value->>{selection.first},value->>{selection.end},value->>{selection.min_priority}
    FROM json_each(:selections)
)

-- fragment: in_part
{x}.group_id>=low AND {x}.group_id<high

-- fragment: backlog
-- The number of the messages k for which {x} is true, and the age of the oldest. Only that one is read from the table.
(
    SELECT json_array(n,(SELECT max(0,{look_at}-published_at) FROM {messages} WHERE seq=oldest))
    FROM (SELECT count(*) AS n,min(k.seq) AS oldest FROM {places} k WHERE {x})
)

-- fragment: groups_in_part
FROM {groups} g INDEXED BY {g_key} WHERE {in_part(g)}

-- name: stats_parts
-- parameters: now, selections
-- For each range of names: its groups, its backlog and its dead letters.
{with_parts}
SELECT (SELECT count(*) {groups_in_part}),{backlog({in_part(k)})}
    ,(SELECT count(*) FROM {dead} d INDEXED BY {x_group} WHERE {in_part(d)})
FROM parts ORDER BY position

-- fragment: MANY_GROUPS
50000

-- fragment: high_in_part
-- The groups of a range that have its priority. The index lacks the priority, so a scan is faster for many groups.
SELECT g.group_id FROM (SELECT 0 WHERE size<{MANY_GROUPS}) CROSS JOIN {groups} g INDEXED BY {g_key}
WHERE {in_part(g)} AND g.priority>=least
UNION ALL
SELECT g.group_id FROM (SELECT 0 WHERE size>={MANY_GROUPS}) CROSS JOIN {groups} g NOT INDEXED
WHERE g.priority>=least AND {in_part(g)}

-- name: stats_parts_high
-- parameters: now, selections
-- The same for ranges with a min_priority. Their groups are looked up one by one, unless all have that priority.
{with_parts},
sized AS MATERIALIZED (SELECT *,(SELECT count(*) {groups_in_part}) AS size FROM parts),
matched AS MATERIALIZED (SELECT *,(SELECT count(*) FROM ({high_in_part})) AS matches FROM sized)
SELECT matches,iif(matches=size,{backlog({in_part(k)})},{backlog(k.group_id IN ({high_in_part}))})
    ,(SELECT count(*) FROM {dead} d INDEXED BY {x_group} WHERE {in_part(d)} AND d.priority>=least)
FROM matched ORDER BY position
