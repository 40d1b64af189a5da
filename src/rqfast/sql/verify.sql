-- Checks and repairs of `rqfast verify`.
--
-- Each check returns invalid rows: their total number, a subject (a group, a seq, ..) and two details, a and b.
-- verify/checks.py has the text for them. Tokens and payloads are never read.
--
-- `verify` does not upgrade. On tables older than its header `since`, a statement is skipped, or replaced by the one
-- whose name ends with _before.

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
g.paused=0 AND NOT EXISTS(SELECT 1 FROM {messages} m INDEXED BY {m_head} WHERE m.group_id=g.group_id)

-- fragment: too_late
-- Groups with a future ready_at that is later than the right one, which is {x}.
SELECT r,id,at,due
FROM (SELECT rowid AS r,group_id AS id,ready_at AS at,{x} AS due FROM {groups})
WHERE due<>{EMPTY} AND at<>{LIMITED} AND at>max(due,{t})

-- fragment: waits_in_vain
-- Group g waits for a limit that lets no group continue.
g.waits_for IS NOT NULL AND g.paused=0 AND (SELECT l.again FROM {limits} l WHERE l.prefix=g.waits_for) IS NULL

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

-- name: state_busy
{found(
    SELECT 'state' AS subject, busy AS a, NULL AS b
    FROM {state}
    WHERE busy<>0
)}

-- name: state_timer
-- since: 4
-- It may be too early.
{found(
    SELECT 'state' AS subject, next_timer AS a, x AS b
    FROM {state}, (SELECT {first_timer} AS x)
    WHERE ifnull(next_timer,{NEVER})>x
)}

-- name: group_missing
{found(
    SELECT m.group_id AS subject, count(*) AS a, min(m.seq) AS b
    FROM {messages} m INDEXED BY {m_head}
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
-- since: 4
{found(
    SELECT id AS subject, CAST(at AS TEXT) AS a,due AS b
    FROM ({too_late({ready_at})})
)}

-- fragment: ready_at_without_limits
-- ready_at for tables that have no column waits_for.
iif(paused,{PAUSED},coalesce(
    (
        SELECT max(l.lock_expiry) FROM {messages} l INDEXED BY {m_lock}
        WHERE l.group_id={groups}.group_id AND l.locked_by IS NOT NULL AND l.lock_expiry>={t}
    ),
    (
        SELECT iif(k.due>{t},k.due,0) FROM {messages} k INDEXED BY {m_head}
        WHERE k.group_id={groups}.group_id
        ORDER BY k.rank,k.due,k.seq LIMIT 1
    ),
    {EMPTY}
))

-- name: group_late_before
{found(
    SELECT id AS subject, CAST(at AS TEXT) AS a,due AS b
    FROM ({too_late({ready_at_without_limits})})
)}

-- name: group_waits
-- since: 4.5
-- A timer that is due frees the groups of a limit whose removal is not finished.
{found(
    SELECT g.group_id AS subject, g.waits_for AS a, NULL AS b
    FROM {groups} g INDEXED BY {g_wait}
    WHERE {waits_in_vain}
        AND NOT EXISTS(SELECT 1 FROM {ended} e, {state} s WHERE e.prefix=g.waits_for AND s.next_timer<=s.t)
)}

-- name: group_waits_before
-- since: 4
-- Such a group would wait forever.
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

-- name: group_leases
-- Skip parked messages, as the rest of their run may be locked. Skip groups with only legacy leases, as their clocks
-- differ.
{found(
    SELECT l.group_id AS subject, count(*) AS a, min(l.seq)||' and '||max(l.seq) AS b
    FROM {messages} l INDEXED BY {m_lock}
    WHERE l.locked_by IS NOT NULL AND l.locked_by<>{PARKED} AND l.lock_expiry>={t}
    GROUP BY l.group_id
    HAVING count(*)>1
        AND max(l.locked_by GLOB {OUR_TOKEN})
        AND (min(l.locked_by)<>max(l.locked_by) OR NOT min({is_run(l)}))  -- They are not one run.
)}

-- name: message_lock
-- Such a lock never expires, so the message is stuck.
{found(
    SELECT l.seq AS subject, l.group_id AS a, NULL AS b
    FROM {messages} l INDEXED BY {m_lock}
    WHERE l.locked_by IS NOT NULL AND typeof(l.lock_expiry) NOT IN ('real','integer')
)}

-- name: message_value
{found(
    SELECT seq AS subject, group_id AS a, CAST(attempts AS TEXT) AS b
    FROM {messages}
    WHERE typeof(attempts)<>'integer'
        OR attempts<0
        OR typeof(rank)<>'integer'
        OR typeof(due) NOT IN ('real','integer')
)}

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
-- since: 4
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
    SELECT m.group_id AS id FROM {messages} m INDEXED BY {m_head}
    WHERE {without_row}
    GROUP BY m.group_id
    ORDER BY min(m.seq),m.group_id LIMIT 5000
)

-- name: mend_group_empty
DELETE FROM {groups} WHERE rowid IN (SELECT g.rowid FROM {groups} g WHERE {drained} ORDER BY g.rowid LIMIT 5000)

-- name: mend_group_late
-- since: 4
-- Early is safe. The next claim that finds too little corrects it.
UPDATE {groups} SET ready_at=0 WHERE rowid IN (SELECT r FROM ({too_late({ready_at})}) ORDER BY r LIMIT 5000)

-- name: mend_group_late_before
UPDATE {groups} SET ready_at=0
WHERE rowid IN (SELECT r FROM ({too_late({ready_at_without_limits})}) ORDER BY r LIMIT 5000)

-- name: mend_group_waits
UPDATE {groups} SET ready_at=0, waits_for=NULL
WHERE rowid IN (SELECT g.rowid FROM {groups} g INDEXED BY {g_wait} WHERE {waits_in_vain} ORDER BY g.rowid LIMIT 5000)

-- name: mend_group_priority
-- Same as resume.
UPDATE {groups} SET priority=0 WHERE priority=-1 AND paused=0

-- name: mend_group_turn
-- Only raise the counter, so that new fences are higher than old ones.
UPDATE {state} SET turn={latest_turn} WHERE turn<{latest_turn}

-- name: mend_state_busy
UPDATE {state} SET busy=0 WHERE busy<>0

-- name: mend_state_timer
UPDATE {state} SET next_timer={first_timer}

-- name: mend_steps_left
DELETE {without_message}

-- name: mend_sequence
UPDATE sqlite_sequence SET seq={largest} WHERE name='{messages_raw}' AND seq<{largest}

-- name: mend_sequence_row
INSERT INTO sqlite_sequence(name,seq)
SELECT '{messages_raw}',{largest}
WHERE {largest}>0 AND NOT EXISTS(SELECT 1 FROM sqlite_sequence WHERE name='{messages_raw}')

-- A statement after_NAME runs in the transaction that recreates the object NAME.

-- name: after_limit_claim
-- Claims were not counted without the trigger. The next one computes the number of places.
UPDATE {limit_counts} SET turn=0, places=0

-- name: after_limit_free
-- Places may have become free without the trigger.
UPDATE {limits} SET again={t} WHERE again>{t}

-- Pages of each node's tables. Every table of schema.sql needs one. A row begins with its key, whose type is in the
-- header `key`.

-- row: page_bound
-- Both parameters below are JSON lists, so that the key keeps its type.
key

-- fragment: in_page
{x}>=:start->>{page_bound.key} AND {x} IS NOT :skip->>{page_bound.key}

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
-- parameters: start, skip, rows
-- key: text
-- rowid orders groups with the same turn.
SELECT p.group_id, p.rowid, p.* FROM {groups} p
WHERE {in_page(p.group_id)} ORDER BY p.group_id LIMIT :rows

-- name: page_lane
-- parameters: start, skip, rows
-- key: text
SELECT p.lane, p.* FROM {lane} p
WHERE {in_page(p.lane)} ORDER BY p.lane LIMIT :rows

-- name: page_dedup
-- parameters: start, skip, rows
-- key: text
SELECT p.id, p.* FROM {dedup} p
WHERE {in_page(p.id)} ORDER BY p.id LIMIT :rows

-- name: page_workers
-- parameters: start, skip, rows
-- key: text
SELECT p.id, p.* FROM {workers} p
WHERE {in_page(p.id)} ORDER BY p.id LIMIT :rows

-- name: page_schedules
-- parameters: start, skip, rows
-- key: text
SELECT p.name, p.* FROM {schedules} p
WHERE {in_page(p.name)} ORDER BY p.name LIMIT :rows

-- name: page_day_offset
-- parameters: start, skip, rows
-- key: number
SELECT p.id, p.* FROM {day_offset} p
WHERE {in_page(p.id)} ORDER BY p.id LIMIT :rows

-- name: page_tracebacks
-- parameters: start, skip, rows
-- key: number
SELECT p.seq, p.* FROM {tracebacks} p
WHERE {in_page(p.seq)} ORDER BY p.seq LIMIT :rows

-- name: page_selections
-- parameters: start, skip, rows
-- key: text
SELECT p.id, p.* FROM {selections} p
WHERE {in_page(p.id)} ORDER BY p.id LIMIT :rows

-- name: page_imports
-- parameters: start, skip, rows
-- key: text
SELECT p.name, p.* FROM {imports} p
WHERE {in_page(p.name)} ORDER BY p.name LIMIT :rows

-- name: page_trials
-- parameters: start, skip, rows
-- key: text
SELECT p.attempt, p.* FROM {trials} p
WHERE {in_page(p.attempt)} ORDER BY p.attempt LIMIT :rows

-- name: page_crashed
-- parameters: start, skip, rows
-- key: text
SELECT p.name, p.* FROM {crashed} p
WHERE {in_page(p.name)} ORDER BY p.name LIMIT :rows

-- name: page_replayed
-- parameters: start, skip, rows
-- key: number
SELECT p.seq, p.* FROM {replayed} p
WHERE {in_page(p.seq)} ORDER BY p.seq LIMIT :rows

-- name: page_reports
-- parameters: start, skip, rows
-- key: text
SELECT p.digest, p.* FROM {reports} p
WHERE {in_page(p.digest)} ORDER BY p.digest LIMIT :rows

-- name: page_followers
-- parameters: start, skip, rows
-- key: text
SELECT p.token, p.* FROM {followers} p
WHERE {in_page(p.token)} ORDER BY p.token LIMIT :rows

-- name: page_limits
-- parameters: start, skip, rows
-- key: text
SELECT p.prefix, p.* FROM {limits} p
WHERE {in_page(p.prefix)} ORDER BY p.prefix LIMIT :rows

-- name: page_ended
-- parameters: start, skip, rows
-- key: text
SELECT p.prefix, p.* FROM {ended} p
WHERE {in_page(p.prefix)} ORDER BY p.prefix LIMIT :rows

-- name: page_limit_counts
-- parameters: start, skip, rows
-- key: text
SELECT p.prefix, p.* FROM {limit_counts} p
WHERE {in_page(p.prefix)} ORDER BY p.prefix LIMIT :rows

-- name: page_limit_sizes
-- parameters: start, skip, rows
-- key: number
SELECT p.size, p.* FROM {limit_sizes} p
WHERE {in_page(p.size)} ORDER BY p.size LIMIT :rows

-- name: page_limit_claims
-- parameters: start, skip, rows
-- key: text
-- The claims under a limit are one row.
SELECT p.prefix, json_group_array(json_array(p.at,p.number)) AS claims
FROM (
    SELECT * FROM {limit_claims}
    WHERE prefix IN (SELECT DISTINCT prefix FROM {limit_claims} WHERE {in_page(prefix)} ORDER BY prefix LIMIT :rows/100)
    ORDER BY prefix,at,number
) p
GROUP BY p.prefix ORDER BY p.prefix

-- name: page_steps
-- parameters: start, skip, rows
-- key: number
-- The steps of a message are one row.
SELECT p.seq, json_group_array(json_array(p.name,p.result,p.done_at)) AS steps
FROM (SELECT * FROM {steps} s WHERE {in_page(s.seq)} ORDER BY s.seq,s.name) p
GROUP BY p.seq ORDER BY p.seq LIMIT :rows/10

-- name: page_state
-- parameters: start, skip, rows
-- key: number
SELECT p.id, p.* FROM {state} p
WHERE {in_page(p.id)} ORDER BY p.id LIMIT :rows

-- name: page_sequence
-- parameters: start, skip, rows
-- key: text
SELECT p.name, p.* FROM sqlite_sequence p
WHERE p.name='{messages_raw}' AND {in_page(p.name)} ORDER BY p.name LIMIT :rows

-- name: page_registry
-- parameters: start, skip, rows
-- key: text
SELECT p.queue, p.* FROM rqfast_schema p
WHERE {in_page(p.queue)} ORDER BY p.queue LIMIT :rows

-- name: page_paused
-- parameters: start, skip, rows
-- key: text
SELECT p.subscription, p.* FROM rqfast_paused p
WHERE {in_page(p.subscription)} ORDER BY p.subscription LIMIT :rows

-- name: page_identity
-- parameters: start, skip, rows
-- key: number
SELECT p.one, p.* FROM rqfast_database p
WHERE {in_page(p.one)} ORDER BY p.one LIMIT :rows

-- name: page_results
-- parameters: start, skip, rows
-- key: text
-- Results can be large.
SELECT p.id, p.* FROM rqfast_results p
WHERE {in_page(p.id)} ORDER BY p.id LIMIT :rows/10

-- name: page_definitions
-- parameters: start, skip, rows, names
-- key: text
SELECT name, type, sql {of_queue} AND {in_page(name)} ORDER BY name LIMIT :rows

-- name: integrity
-- Check the pages and indexes of the file.
PRAGMA integrity_check(20)
