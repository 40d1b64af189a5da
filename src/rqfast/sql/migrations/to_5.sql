-- Moves a queue from the tables of harel, or of versions 1 to 4.10, into those of schema.sql (migrations/upgrade.py).
--
-- {old_messages} and so on are the old tables. They only ever gained columns, so a column OLD.x that an older version
-- lacks is replaced with NULL. A table that it lacks is skipped.

-- fragment: PARKED
-- What a parked message had instead of a token.
'__parked__'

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

-- name: leases_table
-- The old tables have a lease in each message. This table collects them, until the last transaction gives one to each
-- group.
CREATE TABLE {old_open_leases}(group_id TEXT, seq INT, token TEXT, until REAL, PRIMARY KEY(group_id,seq)) WITHOUT ROWID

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
INSERT INTO {groups}(group_id,last_claimed_at,priority,ready_at,turn,paused,waits_for,asked,head,head_due)
VALUES(
    OLD.group_id,OLD.last_claimed_at,OLD.priority
    ,iif(OLD.paused OR NOT EXISTS(SELECT 1 FROM {places} WHERE group_id=OLD.group_id),OLD.ready_at,0)
    ,OLD.turn,OLD.paused,OLD.waits_for,OLD.asked
    ,(SELECT k.seq {first_of(OLD.group_id)}),(SELECT k.due {first_of(OLD.group_id)})
)
ON CONFLICT(group_id) DO UPDATE SET last_claimed_at=excluded.last_claimed_at,ready_at=excluded.ready_at
    ,priority=iif(excluded.priority<0,priority,excluded.priority)
    ,turn=excluded.turn,paused=excluded.paused,waits_for=excluded.waits_for,asked=excluded.asked

-- name: row_messages
INSERT INTO {messages}({full_columns})
VALUES(OLD.seq,OLD.group_id,ifnull(OLD.rank,0),ifnull(OLD.due,0),OLD.published_at,OLD.key,OLD.headers,OLD.event);
UPDATE {groups} SET head=OLD.seq,head_due=ifnull(OLD.due,0)
WHERE group_id=OLD.group_id AND OLD.seq=(SELECT k.seq {first_of(OLD.group_id)});
INSERT INTO {old_open_leases} SELECT OLD.group_id,OLD.seq,OLD.locked_by,OLD.lock_expiry WHERE OLD.locked_by GLOB '~*';
INSERT INTO {notes}(seq,group_id,attempts,failures,crashes,started,parked_until,expires,valid_until,error)
SELECT OLD.seq,OLD.group_id,ifnull(OLD.attempts,0),ifnull(OLD.retried,0)-ifnull(OLD.forgiven,0),ifnull(OLD.crashes,0)
    -- Some workers set `retried`, but left `started`.
    ,iif(OLD.started BETWEEN 1 AND OLD.retried,NULL,OLD.started)
    -- harel's workers cannot settle a lease any more, so it only blocks its group, like a parking.
    ,iif(OLD.locked_by NOT GLOB '~*',OLD.lock_expiry,NULL)
    ,OLD.expires
    -- Some marked a message as overdue without keeping its expiry, which has passed in any case.
    ,iif(ifnull(OLD.valid_until,OLD.expires)=32e9,{t},ifnull(OLD.valid_until,OLD.expires))
    ,OLD.error
WHERE OLD.attempts
    OR coalesce(OLD.locked_by,OLD.retried,OLD.started,OLD.crashes,OLD.expires,OLD.valid_until,OLD.error) NOTNULL

-- name: row_followers
-- The messages behind the head of a run. Each has one more attempt than its row said, and the lease of the head.
INSERT INTO {notes}(seq,group_id,attempts)
SELECT value,OLD.group_id,1 FROM json_each(OLD.seqs) WHERE (SELECT 1 FROM {messages} WHERE seq=value)
ON CONFLICT(seq) DO UPDATE SET attempts=attempts+1;
REPLACE INTO {old_open_leases}
SELECT OLD.group_id,value,OLD.token,OLD.until FROM json_each(OLD.seqs)
WHERE (SELECT 1 FROM {messages} WHERE seq=value)
    AND OLD.token=(SELECT token FROM {old_open_leases} WHERE group_id=OLD.group_id AND seq=OLD.head)

-- name: row_trials
-- The last attempt of this message ran alone and had no outcome. It counts as a failure, like all before it.
UPDATE {notes} SET failures=attempts,started=NULL,crashes=max(crashes,1)
WHERE seq=CAST(substr(OLD.attempt,instr(OLD.attempt,'/')+1) AS INT) AND OLD.attempt='attempt '||attempts||' of /'||seq

-- name: row_tracebacks
UPDATE {dead} SET traceback=OLD.traceback WHERE seq=OLD.seq

-- name: row_history
INSERT INTO {history}({fields()},attempts,due,priority,state,token,error,claimed_at,done_at,expires,reason,moved_to)
VALUES(
    OLD.seq,OLD.group_id,OLD.event,OLD.rank,OLD.headers,OLD.published_at,OLD.key,OLD.attempts,OLD.due,OLD.priority
    ,OLD.state,nullif(OLD.token,{PARKED}),OLD.error,OLD.claimed_at,OLD.done_at,OLD.expires,OLD.reason,OLD.moved_to
)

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

-- fragment: is_run
rtrim({x},'0123456789') GLOB '*+'

-- name: last_leases
-- A group keeps the lease that ends last. The token of a run was valid only while it ended with the group's turn.
UPDATE {groups} AS g SET (token,lease_end)=(
    SELECT token,until FROM {old_open_leases}
    WHERE group_id=g.group_id AND (NOT {is_run(token)} OR token GLOB '*+'||g.turn)
    ORDER BY until DESC,seq DESC LIMIT 1
)
WHERE group_id IN (SELECT group_id FROM {old_open_leases})

-- fragment: covered
-- The messages that have the token of group g.
{old_open_leases} l CROSS JOIN {messages} m ON m.seq=l.seq WHERE l.group_id=g.group_id AND l.token=g.token

-- name: last_ranges
UPDATE {groups} AS g INDEXED BY {g_running} SET
    leased=(SELECT m.seq FROM {covered} ORDER BY rank,due,m.seq LIMIT 1)
    ,newest=iif({is_run(token)},(SELECT max(seq) FROM {messages}),NULL)
    ,(last_rank,last_due,last_seq)=(SELECT rank,due,m.seq FROM {covered} ORDER BY rank DESC,due DESC,m.seq DESC LIMIT 1)
WHERE lease_end IS NOT NULL

-- name: last_attempts
-- The notes do not count the attempt of a lease.
UPDATE {notes} SET attempts=max(attempts-1,0)
WHERE seq IN (SELECT l.seq FROM {groups} g INDEXED BY {g_running} CROSS JOIN {covered} AND lease_end IS NOT NULL)

-- name: last_outside
-- Other messages can lie between those of a run.
INSERT INTO {notes}(seq,group_id,outside)
SELECT k.seq,k.group_id,g.token FROM {groups} g INDEXED BY {g_running} CROSS JOIN {run_of(g)} AND lease_end IS NOT NULL
    AND g.token IS NOT (SELECT token FROM {old_open_leases} WHERE group_id=k.group_id AND seq=k.seq)
ON CONFLICT(seq) DO UPDATE SET outside=excluded.outside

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
