-- Checks and repairs of `rqfast verify`.
--
-- Each check returns invalid rows: their total number, a subject (a group, a seq, ..) and two details, a and b.
-- verify/checks.py has the text for them. Tokens and payloads are never read.
--
-- parameters: start, skip, rows

-- fragment: TOO_LARGE
-- 2**53. A queue never counts this far.
9007199254740992

-- fragment: found
-- parameters: max_rows
SELECT count(*) OVER (),subject,a,b FROM ({x}) ORDER BY subject LIMIT :max_rows

-- fragment: without_row
-- The group of m has no row.
NOT EXISTS(SELECT 1 FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=m.group_id)

-- fragment: drained
-- Group g is empty and not paused.
g.paused=0 AND NOT EXISTS(SELECT 1 FROM {places} m WHERE m.group_id=g.group_id)

-- fragment: too_late
-- Groups with a future ready_at that is later than the right one.
SELECT r,id,at,due
FROM (SELECT rowid AS r,group_id AS id,ready_at AS at,{ready_at(g)} AS due FROM {groups} g)
WHERE due<>{EMPTY} AND at<>{LIMITED} AND at>max(due,{t})

-- fragment: without_place
FROM {messages} m WHERE NOT EXISTS(SELECT 1 FROM {places} WHERE {is_place_of(m)} AND "key" IS m."key")

-- fragment: stray_places
-- Places whose message does not exist, or belongs elsewhere.
FROM {places} k WHERE NOT EXISTS(
    SELECT 1 FROM {messages} m WHERE m.seq=k.seq AND (m.group_id,m.rank,{due_of(m)})=(k.group_id,k.rank,k.due)
)

-- fragment: wrong_heads
FROM {groups} g WHERE NOT ({drained}) AND (head,head_due) IS NOT (SELECT k.seq,k.due {first_of(g.group_id)})

-- fragment: broken_leases
-- Leases without a token, an end or a message. One without an end would block its group forever.
FROM {groups} g WHERE NOT ({drained}) AND coalesce(token,lease_end,leased) IS NOT NULL AND (
    token IS NULL OR typeof(lease_end)<>'real' OR (SELECT group_id FROM {messages} WHERE seq=leased) IS NOT group_id
)

-- fragment: stray_notes
FROM {notes} n WHERE NOT EXISTS(SELECT 1 FROM {messages} WHERE seq=n.seq)

-- fragment: waits_in_vain
-- Group g waits for a limit that lets no group continue. The timers free the groups of one that has ended.
g.waits_for IS NOT NULL AND g.paused=0
    AND NOT EXISTS(SELECT 1 FROM {limits} l WHERE l.prefix=g.waits_for AND (l.again IS NOT NULL OR l.ended))

-- fragment: largest
-- The largest seq in use.
(
    SELECT max(s) FROM (
        SELECT max(seq) AS s FROM {messages}
        UNION ALL SELECT max(seq) FROM {dead}
        UNION ALL SELECT max(seq) FROM {dedup} WHERE typeof(seq)='integer'
    )
    WHERE s<{TOO_LARGE}
)

-- fragment: latest_turn
(SELECT max(g.turn) FROM {groups} g WHERE typeof(g.turn)='integer' AND g.turn<{TOO_LARGE})

-- name: state_row
{found(
    SELECT 'state' AS subject, n AS a, NULL AS b
    FROM (SELECT count(*) AS n FROM {state})
    WHERE n<>1
)}

-- name: state_value
{found(
    SELECT 'state' AS subject, CAST(t AS TEXT) AS a, CAST(turn AS TEXT) AS b
    FROM {state}
    WHERE typeof(t) NOT IN ('real','integer')
        OR t<0
        OR t>={EMPTY}
        OR typeof(turn)<>'integer'
        OR turn<0
        OR paused NOT IN (0,1)
)}

-- name: state_removing
{found(
    SELECT 'state' AS subject, removing AS a, NULL AS b
    FROM {state}
    WHERE removing<>0
)}

-- name: state_timer
-- It may be too early.
{found(
    SELECT 'state' AS subject, next_timer AS a, x AS b
    FROM {state}, (SELECT {first_timer} AS x)
    WHERE ifnull(next_timer,{NEVER})>x
)}

-- name: place_missing
{found(SELECT seq AS subject, group_id AS a, NULL AS b {without_place})}

-- name: place_stray
{found(SELECT seq AS subject, group_id AS a, NULL AS b {stray_places})}

-- name: group_missing
{found(
    SELECT m.group_id AS subject, count(*) AS a, min(m.seq) AS b
    FROM {places} m
    WHERE {without_row}
    GROUP BY m.group_id
)}

-- name: group_empty
{found(
    SELECT g.group_id AS subject, g.turn AS a, NULL AS b
    FROM {groups} g
    WHERE {drained}
)}

-- name: group_late
{found(
    SELECT id AS subject, CAST(at AS TEXT) AS a,due AS b
    FROM ({too_late})
)}

-- name: group_waits
{found(
    SELECT g.group_id AS subject, g.waits_for AS a, NULL AS b
    FROM {groups} g INDEXED BY {g_wait}
    WHERE {waits_in_vain}
)}

-- name: group_priority
-- -1 means that the group was paused before it had a message.
{found(
    SELECT group_id AS subject, priority AS a, paused AS b
    FROM {groups}
    WHERE typeof(priority)<>'integer'
        OR priority>4
        OR priority<iif(paused,-1,0)
)}

-- name: group_turn
{found(
    SELECT g.group_id AS subject, g.turn AS a, s.turn AS b
    FROM {groups} g CROSS JOIN {state} s
    WHERE typeof(g.turn)<>'integer'
        OR g.turn>s.turn
)}

-- name: group_head
{found(SELECT group_id AS subject, head AS a, (SELECT k.seq {first_of(g.group_id)}) AS b {wrong_heads})}

-- name: group_lease
{found(SELECT group_id AS subject, leased AS a, NULL AS b {broken_leases})}

-- name: message_lock
-- Such a parking never ends, so the message is stuck.
{found(
    SELECT seq AS subject, group_id AS a, NULL AS b
    FROM {notes} INDEXED BY {n_parked}
    WHERE parked_until IS NOT NULL AND typeof(parked_until)<>'real'
)}

-- name: message_value
{found(
    SELECT m.seq AS subject, m.group_id AS a, CAST(ifnull(attempts,0) AS TEXT) AS b
    FROM {messages} m LEFT JOIN {notes} n ON n.seq=m.seq
    WHERE typeof(attempts) NOT IN ('integer','null')
        OR attempts<0
        OR typeof(rank)<>'integer'
        OR typeof(ifnull(n.due,m.due)) NOT IN ('real','integer')
)}

-- name: notes_left
{found(SELECT seq AS subject, NULL AS a, NULL AS b {stray_notes})}

-- name: dead_again
{found(
    SELECT d.seq AS subject, d.group_id AS a, m.group_id AS b
    FROM {dead} d CROSS JOIN {messages} m ON m.seq=d.seq
)}

-- name: dead_priority
{found(
    SELECT seq AS subject, group_id AS a, priority AS b
    FROM {dead}
    WHERE typeof(priority)<>'integer'
        OR priority NOT BETWEEN -1 AND 4
)}

-- name: lane_number
{found(
    SELECT lane AS subject, CAST(n AS TEXT) AS a, NULL AS b
    FROM {lane}
    WHERE typeof(n)<>'integer'
        OR n<0
)}

-- name: dedup_seq
-- Each id must have its own seq, except those that messages with if_waiting get.
{found(
    SELECT id AS subject, CAST(seq AS TEXT) AS a, NULL AS b
    FROM {dedup}
    WHERE typeof(seq)<>'integer'
        OR seq<1
        OR seq IN (SELECT e.seq FROM {dedup} e WHERE e.id NOT GLOB 'if_waiting:*' GROUP BY e.seq HAVING count(*)>1)
)}

-- fragment: without_message
-- Steps whose message is neither in the queue nor a dead letter.
FROM {steps}
WHERE NOT EXISTS(SELECT 1 FROM {messages} m WHERE m.seq={steps}.seq)
    AND NOT EXISTS(SELECT 1 FROM {dead} d WHERE d.seq={steps}.seq)

-- name: steps_left
{found(
    SELECT seq AS subject, count(*) AS a, NULL AS b {without_message}
    GROUP BY seq
)}

-- name: sequence
{found(
    SELECT 'sqlite_sequence' AS subject, {last_seq} AS a, {largest} AS b
    WHERE {last_seq}<{largest}
)}

-- Repairs. Each has its own guard and can be repeated. Repeat those with a LIMIT until nothing is left.

-- name: mend_place_missing
REPLACE INTO {places} SELECT group_id,rank,{due_of(m)},seq,"key" {without_place} ORDER BY seq LIMIT 5000

-- name: mend_place_stray
DELETE FROM {places} WHERE (group_id,rank,due,seq) IN (
    SELECT group_id,rank,due,seq {stray_places} ORDER BY group_id,rank,due,seq LIMIT 5000
)

-- name: mend_notes_left
DELETE FROM {notes} WHERE seq IN (SELECT seq {stray_notes} ORDER BY seq LIMIT 5000)

-- name: mend_group_head
INSERT INTO {refreshing} SELECT group_id {wrong_heads} ORDER BY rowid LIMIT 5000

-- name: mend_group_lease
UPDATE {groups} SET {no_lease},ready_at=paused*ready_at
WHERE rowid IN (SELECT rowid {broken_leases} ORDER BY rowid LIMIT 5000)

-- name: mend_group_missing
-- Restore a group with the highest priority of its dead letters.
INSERT OR IGNORE INTO {groups}(group_id,priority,turn)
SELECT
    id,
    max(0,coalesce((
        SELECT max(d.priority) FROM {dead} d INDEXED BY {x_group} WHERE d.group_id=id AND d.priority<=4
    ),0)),
    (SELECT fresh FROM {state})
FROM (
    SELECT m.group_id AS id FROM {places} m
    WHERE {without_row}
    GROUP BY m.group_id
    ORDER BY min(m.seq),m.group_id LIMIT 5000
)

-- name: mend_group_empty
DELETE FROM {groups} WHERE rowid IN (SELECT g.rowid FROM {groups} g WHERE {drained} ORDER BY g.rowid LIMIT 5000)

-- name: mend_group_late
-- Early is safe. The next claim that finds too little corrects it.
UPDATE {groups} SET ready_at=0 WHERE rowid IN (SELECT r FROM ({too_late}) ORDER BY r LIMIT 5000)

-- name: mend_group_waits
UPDATE {groups} SET ready_at=0, waits_for=NULL
WHERE rowid IN (SELECT g.rowid FROM {groups} g INDEXED BY {g_wait} WHERE {waits_in_vain} ORDER BY g.rowid LIMIT 5000)

-- name: mend_group_priority
-- Same as resume.
UPDATE {groups} SET priority=0 WHERE priority=-1 AND paused=0

-- name: mend_group_turn
-- Only raise the counter, so that new fences are higher than old ones.
UPDATE {state} SET turn={latest_turn} WHERE turn<{latest_turn}

-- name: mend_state_removing
UPDATE {state} SET removing=0 WHERE removing<>0

-- name: mend_state_timer
UPDATE {state} SET next_timer={first_timer}

-- name: mend_steps_left
DELETE {without_message}

-- name: mend_sequence
UPDATE sqlite_sequence SET seq={largest} WHERE name='{messages}' AND seq<{largest}

-- name: mend_sequence_row
INSERT INTO sqlite_sequence(name,seq)
SELECT '{messages}',{largest}
WHERE {largest}>0 AND NOT EXISTS(SELECT 1 FROM sqlite_sequence WHERE name='{messages}')

-- A statement after_NAME runs in the transaction that recreates the object NAME.

-- name: after_limit_claim
-- Claims were not counted without the trigger. The next one computes the number of places.
UPDATE {limit_counts} SET turn=0, places=0

-- name: after_limit_free
-- Places may have become free without the trigger.
UPDATE {limits} SET again={t} WHERE again>{t}

-- Pages of each node's tables. Every table of schema.sql needs one. A row begins with its key, which is a text unless
-- the header `key` says otherwise.

-- row: page_bound
-- Both parameters below are JSON lists, so that the key keeps its type.
key

-- fragment: in_page
{x}>=:start->>{page_bound.key} AND {x} IS NOT :skip->>{page_bound.key}

-- fragment: page_by
WHERE {in_page({x})} ORDER BY {x} LIMIT :rows

-- fragment: page_with_events
-- A page of table {x} that ends when its events have enough characters. Only the last row may exceed that number.
SELECT p.seq, p.* FROM {x} p
WHERE {in_page(p.seq)} AND p.seq<=(
    SELECT max(s) FROM (
        SELECT q.seq AS s, sum(length(q.event)) OVER (ORDER BY q.seq ROWS UNBOUNDED PRECEDING)-length(q.event) AS before
        FROM (SELECT seq, event FROM {x} WHERE {in_page(seq)} ORDER BY seq LIMIT :rows) q
    )
    WHERE before<:characters
)
ORDER BY p.seq

-- name: page_messages
-- parameters: start, skip, rows, characters
-- key: number
{page_with_events({messages})}

-- name: page_dead
-- parameters: start, skip, rows, characters
-- key: number
{page_with_events({dead})}

-- name: page_history
-- parameters: start, skip, rows, characters
-- key: number
{page_with_events({history})}

-- name: page_groups
-- rowid orders groups with the same turn.
SELECT group_id, rowid, * FROM {groups} {page_by(group_id)}

-- name: page_lane
SELECT lane, * FROM {lane} {page_by(lane)}

-- name: page_dedup
SELECT id, * FROM {dedup} {page_by(id)}

-- name: page_workers
SELECT id, * FROM {workers} {page_by(id)}

-- name: page_schedules
SELECT name, * FROM {schedules} {page_by(name)}

-- name: page_imports
SELECT name, * FROM {imports} {page_by(name)}

-- name: page_crashed
SELECT name, * FROM {crashed} {page_by(name)}

-- name: page_replayed
-- key: number
SELECT seq, * FROM {replayed} {page_by(seq)}

-- name: page_reports
SELECT digest, * FROM {reports} {page_by(digest)}

-- name: page_notes
-- key: number
SELECT seq, * FROM {notes} {page_by(seq)}

-- name: page_places
-- The places of a group are one row.
SELECT group_id, count(*) AS places, total(seq) AS seqs, total(rank) AS ranks, total(due) AS times FROM {places}
WHERE {in_page(group_id)} GROUP BY group_id ORDER BY group_id LIMIT :rows

-- name: page_limits
SELECT prefix, * FROM {limits} {page_by(prefix)}

-- name: page_limit_counts
SELECT prefix, * FROM {limit_counts} {page_by(prefix)}

-- name: page_limit_sizes
-- key: number
SELECT size, * FROM {limit_sizes} {page_by(size)}

-- name: page_limit_claims
-- The claims under a limit are one row.
SELECT p.prefix, json_group_array(json_array(p.at,p.number)) AS claims
FROM (
    SELECT * FROM {limit_claims}
    WHERE prefix IN (SELECT DISTINCT prefix FROM {limit_claims} WHERE {in_page(prefix)} ORDER BY prefix LIMIT :rows/100)
    ORDER BY prefix,at,number
) p
GROUP BY p.prefix ORDER BY p.prefix

-- name: page_steps
-- key: number
-- The steps of a message are one row.
SELECT p.seq, json_group_array(json_array(p.name,p.result,p.done_at)) AS steps
FROM (SELECT * FROM {steps} s WHERE {in_page(s.seq)} ORDER BY s.seq,s.name) p
GROUP BY p.seq ORDER BY p.seq LIMIT :rows/10

-- name: page_state
-- key: number
SELECT id, * FROM {state} {page_by(id)}

-- name: page_sequence
SELECT p.name, p.* FROM sqlite_sequence p
WHERE p.name='{messages}' AND {in_page(p.name)} ORDER BY p.name LIMIT :rows

-- name: page_registry
SELECT queue, * FROM rqfast_schema {page_by(queue)}

-- name: page_paused
SELECT subscription, * FROM rqfast_paused {page_by(subscription)}

-- name: page_identity
-- key: number
SELECT one, * FROM rqfast_database {page_by(one)}

-- name: page_results
-- Results can be large.
SELECT id, * FROM rqfast_results {page_by(id)}/10

-- name: page_definitions
-- parameters: start, skip, rows, names
SELECT name, type, sql {of_queue} AND {in_page(name)} ORDER BY name LIMIT :rows

-- name: integrity
-- Check the pages and indexes of the file.
PRAGMA integrity_check(20)
