-- Moves a queue from the tables of harel, or of versions 1 to 4.10, into those of schema.sql (migrations/upgrade.py).
--
-- {old_messages} and so on are the old tables. They only ever gained columns, so a column OLD.x that an older version
-- lacks is replaced with NULL. A table that it lacks is skipped.

-- name: registry_step
-- parameters: queue, old, new
-- Each transaction begins here. If another process has moved on, NOT NULL fails and rolls everything back.
UPDATE rqfast_schema SET version=iif(version=:old,:new,NULL) WHERE queue=:queue

-- name: revision
-- parameters: queue
-- An older registry has no such column. The name then means the 0 of the outer query.
SELECT (SELECT revision FROM rqfast_schema WHERE queue=:queue) FROM (SELECT 0 AS revision)

-- name: columns
-- parameters: tables
SELECT t.value,c.name,c.pk FROM json_each(:tables) t, pragma_table_info(t.value) c

-- name: attached
-- parameters: tables
-- The indexes and triggers on these tables.
SELECT type,name FROM sqlite_master
WHERE type IN ('index','trigger') AND sql IS NOT NULL AND tbl_name IN (SELECT value FROM json_each(:tables))

-- name: created_by_harel
-- parameters: table
-- rqfast has always quoted the name.
SELECT EXISTS(SELECT 1 FROM sqlite_master WHERE name=:table AND sql NOT GLOB 'CREATE TABLE "*')

-- name: has_message_of_harel
SELECT EXISTS(SELECT 1 FROM {old_messages} WHERE published_at IS NULL)

-- name: workers
-- parameters: now
-- The workers that have reported within 150 seconds.
SELECT id FROM {old_workers} WHERE seen_at>=max(:now,(SELECT t FROM {old_state}))-150 ORDER BY id

-- name: leases
-- parameters: now
-- How many messages harel's workers hold. rqfast's own tokens begin with ~.
SELECT count(*) FROM {old_messages} WHERE locked_by NOT GLOB '~*' AND locked_by<>{PARKED} AND lock_expiry>=:now

-- name: used_bytes
SELECT (page_count-freelist_count)*page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size

-- name: counter_of_ids
-- parameters: margin
-- For a restore, like the two of backup.sql.
SELECT '{messages}',seq+:margin FROM sqlite_sequence
WHERE name='{old_messages}' AND typeof(seq)='integer' AND seq<{TOO_LARGE}

-- name: counter_of_turns
-- parameters: margin
SELECT {turn_counter},turn+:margin FROM {old_state} WHERE typeof(turn)='integer' AND turn<{TOO_LARGE}

-- name: keep_ids
-- Ids continue after those of the old table, and after those that a restore has kept.
UPDATE sqlite_sequence SET seq=max(
    seq
    ,ifnull((SELECT seq FROM sqlite_sequence WHERE name='{old_messages}'),0)
    ,ifnull((SELECT max(seq) FROM {old_messages}),0)
) WHERE name='{messages}'

-- name: keep_state
UPDATE {state} SET t=OLD.t,turn=max(OLD.turn,{kept_turn}),fresh=OLD.fresh,paused=OLD.paused,boot=OLD.boot
    ,boot_t=OLD.boot_t,keep=OLD.keep,kept_since=OLD.kept_since,next_timer=OLD.next_timer
FROM {old_state} OLD

-- name: old_reports
-- This statement and the next three are for migrations/reports.py.
SELECT seen_at,started_at,serves,filters FROM {old_reports}

-- name: old_workers
SELECT seen_at,started_at,about->>'serves',NULL FROM {old_workers}

-- name: old_workers_with_filters
SELECT w.seen_at,w.started_at,w.about->>'serves',s.filters
FROM {old_workers} w LEFT JOIN {old_selections} s ON s.id=w.id AND s.seen_at=w.seen_at

-- row: kept_report
digest, started_at, seen_at, subscriptions

-- name: keep_reports
-- parameters: rows
REPLACE INTO {reports}(digest,started_at,seen_at,subscriptions)
SELECT value->>{kept_report.digest},value->>{kept_report.started_at},value->>{kept_report.seen_at}
    ,value->>{kept_report.subscriptions}
FROM json_each(:rows)

-- Each statement row_TABLE stores one row of that old table. It becomes a trigger that runs when the row is deleted. So
-- a row is always in one of the two tables, and the new table can use the pages that the old one frees.
-- The rows of the other tables are copied as they are.

-- name: row_groups
-- A publisher of harel may have added the group since the upgrade began.
INSERT INTO {groups}(group_id,last_claimed_at,priority,ready_at,turn,paused,waits_for,asked)
VALUES(
    OLD.group_id,OLD.last_claimed_at,OLD.priority
    ,iif(OLD.paused OR NOT EXISTS(SELECT 1 FROM {messages} WHERE group_id=OLD.group_id),OLD.ready_at,0)
    ,OLD.turn,OLD.paused,OLD.waits_for,OLD.asked
)
ON CONFLICT(group_id) DO UPDATE SET last_claimed_at=excluded.last_claimed_at,ready_at=excluded.ready_at
    ,priority=iif(excluded.priority<0,priority,excluded.priority)
    ,turn=excluded.turn,paused=excluded.paused,waits_for=excluded.waits_for,asked=excluded.asked

-- name: row_messages
INSERT INTO {messages}(
    seq,group_id,event,locked_by,lock_expiry,rank,due,attempts,headers,published_at,"key",error,expires
    ,retried,forgiven,started,crashes,valid_until
) VALUES(
    OLD.seq,OLD.group_id,OLD.event,OLD.locked_by,OLD.lock_expiry,ifnull(OLD.rank,0),ifnull(OLD.due,0)
    ,ifnull(OLD.attempts,0),OLD.headers,OLD.published_at,OLD.key,OLD.error,OLD.expires
    ,OLD.retried,OLD.forgiven
    -- Some workers set `retried`, but left `started`.
    ,iif(OLD.started BETWEEN 1 AND OLD.retried,NULL,OLD.started),OLD.crashes
    -- Some marked a message as overdue without keeping its expiry, which has passed in any case.
    ,iif(ifnull(OLD.valid_until,OLD.expires)=32e9,{t},OLD.valid_until)
)

-- name: row_trials
-- The last attempt of this message ran alone and had no outcome. It counts as a failure, like all before it.
UPDATE {messages} SET retried=attempts,forgiven=0,started=NULL,crashes=max(ifnull(crashes,0),1)
WHERE seq=CAST(substr(OLD.attempt,instr(OLD.attempt,'/')+1) AS INT) AND OLD.attempt='attempt '||attempts||' of /'||seq

-- name: row_tracebacks
UPDATE {dead} SET traceback=OLD.traceback WHERE seq=OLD.seq

-- row: old_rule
-- The options of the runs, if any, follow the catch_up "last" as a JSON object, after a space.
when, tz, catch_up, worker

-- name: row_schedules
INSERT INTO {schedules}(name,next_at,last_at,paused,group_id,event,rule)
SELECT OLD.name,OLD.next_at,OLD.last_at,OLD.paused,OLD.group_id,OLD.event,json_object(
    'when',OLD.rule->>{old_rule.when},'tz',OLD.rule->>{old_rule.tz}
    ,'catch_up',substr(OLD.rule->>{old_rule.catch_up},1,4),'worker',OLD.rule->>{old_rule.worker}
    ,'priority',ifnull(options->>'priority',0),'expires',options->'expires'
)
FROM (SELECT nullif(substr(OLD.rule->>{old_rule.catch_up},6),'') AS options)

-- name: row_day_offset
UPDATE {state} SET day_offset=OLD.seconds

-- name: row_limit_counts
-- The next claim counts the places again.
INSERT INTO {limit_counts}(prefix) VALUES(OLD.prefix)

-- Each statement last_NAME runs in the last transaction, when all rows have moved.

-- name: last_ended
-- Groups may wait for a limit whose removal was interrupted. If the limit was set again, they stay in its line.
INSERT INTO {limits}(prefix,upto,ended)
SELECT DISTINCT waits_for,'',1 FROM {groups} INDEXED BY {g_wait} WHERE waits_for IS NOT NULL AND paused=0
ON CONFLICT(prefix) DO UPDATE SET again=ifnull(again,0)

-- name: last_timer
UPDATE {state} SET next_timer=t WHERE EXISTS(SELECT 1 FROM {ended_limits})

-- name: last_kept_since
-- If the start of the history was not stored, use the time of its first row.
UPDATE {state} SET kept_since=ifnull((SELECT min(done_at) FROM {history}),t) WHERE keep NOTNULL AND kept_since ISNULL
