-- The tables of one queue. The legacy client uses the same "messages" and "groups", and the statements of these names
-- create them exactly as it does. So its databases are upgraded in place.
--
-- Opening, upgrading, dropping, checking and repairing all read their list of objects from the .sql files (objects.py).
-- These headers of a statement tell them what to do:
--
--   since: 4.1        The version that added it, by default 1. An upgrade runs the newer statements of this file in
--                     their order. The highest version in any header is the current one.
--   changed: 4.2      An index, view or trigger got its present text in this version. An upgrade replaces it.
--
-- Objects in other files are optional. The call that needs one creates it. They can also have these headers:
--
--   needed if: SQL    While this is true, `verify` reports the object as missing, and a repair creates it.
--   comes with: name  An upgrade creates the object if that other one exists.
--   for each: length  It exists once for each number. Its name ends with #, and its SQL may contain # too.
--
-- 4.1 is revision 1 of version 4. Older clients of version 4 still open such a queue, so a revision must keep their
-- statements working. `verify` compares stored objects with these texts. So even a new space needs `changed`.

-- name: registry
-- The queues in this database and their schema versions. '' is the default queue.
CREATE TABLE IF NOT EXISTS rqfast_schema(queue TEXT PRIMARY KEY, version INT NOT NULL) WITHOUT ROWID

-- name: registry_revision
-- Clients that know no revisions ignore this column. If they drop a queue and create it again, it starts at 0.
ALTER TABLE rqfast_schema ADD COLUMN revision INT NOT NULL DEFAULT 0

-- name: registry_add
-- parameters: queue, version
-- If another process has created the queue first, this fails and rolls the whole creation back.
INSERT INTO rqfast_schema(queue,version) VALUES(:queue,:version)

-- name: messages
CREATE TABLE IF NOT EXISTS {messages}(
    seq INTEGER PRIMARY KEY AUTOINCREMENT,
    group_id TEXT NOT NULL,
    event TEXT NOT NULL,  -- JSON
    locked_by TEXT,  -- the token of a lease, or PARKED
    lock_expiry REAL  -- when the lease or the parking ends
)

-- name: groups
CREATE TABLE IF NOT EXISTS {groups}(
    group_id TEXT PRIMARY KEY,
    last_claimed_at REAL NOT NULL DEFAULT 0.0,
    priority INT NOT NULL DEFAULT 0  -- 0 to 4, or -1 if it was paused before it had a message
)

-- name: messages_rank
-- Within a group, lower ranks go first.
ALTER TABLE {messages} ADD COLUMN rank INT NOT NULL DEFAULT 0

-- name: messages_due
-- The message cannot be claimed before this time.
ALTER TABLE {messages} ADD COLUMN due REAL NOT NULL DEFAULT 0

-- name: messages_attempts
ALTER TABLE {messages} ADD COLUMN attempts INT NOT NULL DEFAULT 0

-- name: messages_headers
ALTER TABLE {messages} ADD COLUMN headers TEXT

-- name: messages_published_at
-- NULL for the messages of legacy clients.
ALTER TABLE {messages} ADD COLUMN published_at REAL

-- name: groups_ready_at
-- When the group can be claimed, or 0 for now (the fragment ready_at). It may be too early, because claims check the
-- group again. It must never be late, or claims would miss the group.
ALTER TABLE {groups} ADD COLUMN ready_at REAL NOT NULL DEFAULT 0

-- name: groups_turn
-- The group with the smallest turn is claimed next.
ALTER TABLE {groups} ADD COLUMN turn INT NOT NULL DEFAULT 0

-- name: groups_paused
ALTER TABLE {groups} ADD COLUMN paused INT NOT NULL DEFAULT 0

-- name: m_head
-- Claim order. seq, the rowid, is the hidden last column.
CREATE INDEX {m_head} ON {messages}(group_id,rank,due)

-- name: m_lock
-- Live leases and parked messages of a group.
CREATE INDEX {m_lock} ON {messages}(group_id,lock_expiry) WHERE locked_by IS NOT NULL

-- name: g_ready
-- Claimable groups in turn order, without blocked ones.
CREATE INDEX {g_ready} ON {groups}(turn) WHERE ready_at=0

-- name: g_pri
-- The same for groups of priority 1 to 4.
CREATE INDEX {g_pri} ON {groups}(priority,turn) WHERE ready_at=0 AND priority<>0

-- name: g_due
-- Blocked groups, by the time when they are ready. The condition is not ready_at>0. Each query must repeat it, and
-- SQLite would take that for a range of the index, which it scans if the statistics say that it is small.
CREATE INDEX {g_due} ON {groups}(ready_at) WHERE ready_at<>0

-- name: state
-- It has one row.
CREATE TABLE {state}(
    id INTEGER PRIMARY KEY CHECK(id=1),
    t REAL NOT NULL,  -- the queue's time
    turn INT NOT NULL,  -- the turn of the last claim
    fresh INT NOT NULL DEFAULT 1,  -- the turn that a new group gets
    busy INT NOT NULL DEFAULT 0,  -- not 0 during a request of rqfast, and 2 while an operator removes messages
    paused INT NOT NULL DEFAULT 0,  -- for the whole queue
    boot TEXT,  -- which boot of the machine boot_t belongs to
    boot_t REAL  -- the queue's time at that boot
)

-- name: lane
-- One row for each lane of a client, with the results of its last request that cannot be read elsewhere.
CREATE TABLE {lane}(
    lane TEXT PRIMARY KEY,
    n INT NOT NULL,  -- the number of its last request
    at REAL NOT NULL,  -- when it was last used
    base INT,  -- the last seq before that request's publishes
    lost_a TEXT,  -- its acks whose lease was lost
    lost_n TEXT,  -- the same for its other settlements
    done INT,  -- how many messages an operating call has affected
    upto INT,  -- where the next step of that call continues
    picked TEXT  -- a JSON list that one statement leaves for the next
) WITHOUT ROWID

-- name: dedup
-- Deduplication ids.
CREATE TABLE {dedup}(
    id TEXT PRIMARY KEY,
    seq INT NOT NULL,  -- the message that was published with this id
    until REAL NOT NULL  -- when the id becomes free
) WITHOUT ROWID

-- name: d_until
CREATE INDEX {d_until} ON {dedup}(until)

-- name: dead
-- Dead letters. Each keeps the seq of its message.
CREATE TABLE {dead}(
    seq INTEGER PRIMARY KEY,
    group_id TEXT NOT NULL,
    event TEXT NOT NULL,
    rank INT NOT NULL,
    due REAL NOT NULL,
    attempts INT NOT NULL,
    headers TEXT,
    published_at REAL,
    priority INT NOT NULL,  -- that of its group
    reason TEXT,
    error TEXT,
    died_at REAL NOT NULL
)

-- name: x_group
CREATE INDEX {x_group} ON {dead}(group_id)

-- name: messages_key
-- since: 2
-- The user's own name for a message. It need not be unique.
ALTER TABLE {messages} ADD COLUMN key TEXT

-- name: dead_key
-- since: 2
ALTER TABLE {dead} ADD COLUMN key TEXT

-- name: m_key
-- since: 2
-- changed: 4.11
-- The messages with a key, and those of each group in claim order. Many groups can use the same key.
CREATE INDEX {m_key} ON {messages}(key,group_id,rank,due) WHERE key IS NOT NULL

-- name: x_key
-- since: 2
CREATE INDEX {x_key} ON {dead}(key) WHERE key IS NOT NULL

-- name: messages_error
-- since: 3
-- The text of the last failed attempt.
ALTER TABLE {messages} ADD COLUMN error TEXT

-- name: state_keep
-- since: 3
-- How long the history is kept, in seconds. NULL if it is off.
ALTER TABLE {state} ADD COLUMN keep REAL

-- name: history
-- since: 3
-- Handled and deleted messages. The trigger history_add fills it.
CREATE TABLE {history}(
    seq INTEGER PRIMARY KEY,
    group_id TEXT NOT NULL,
    event TEXT NOT NULL,
    rank INT NOT NULL,
    headers TEXT,
    published_at REAL,
    key TEXT,
    attempts INT NOT NULL,
    due REAL NOT NULL,
    priority INT,
    state TEXT NOT NULL,  -- 'done', 'deleted' or 'dead'
    token TEXT,  -- of its last lease
    error TEXT,
    claimed_at REAL,
    done_at REAL NOT NULL
)

-- name: history_expires
-- since: 4.9
-- From this time on, a replay leaves the message out.
ALTER TABLE {history} ADD COLUMN expires REAL

-- name: history_reason
-- since: 4.9
-- Why a worker has replaced the message with a copy, see history_moved.
ALTER TABLE {history} ADD COLUMN reason TEXT

-- name: history_moved_to
-- since: 4.9
-- The group of that copy.
ALTER TABLE {history} ADD COLUMN moved_to TEXT

-- name: h_done
-- since: 3
CREATE INDEX {h_done} ON {history}(done_at)

-- name: h_group
-- since: 3
CREATE INDEX {h_group} ON {history}(group_id,done_at)

-- name: h_key
-- since: 3
CREATE INDEX {h_key} ON {history}(key) WHERE key IS NOT NULL

-- name: replayed
-- since: 4.7
-- The messages that a replay has returned while its `until` was in the future (operate/replay.sql).
CREATE TABLE {replayed}(seq INTEGER PRIMARY KEY, until REAL NOT NULL, forget_at REAL NOT NULL)

-- name: replayed_earlier
-- since: 4.8
-- The `until` of each earlier such replay of the message, in microseconds between commas. NULL if there was none.
ALTER TABLE {replayed} ADD COLUMN earlier TEXT

-- name: r_forget
-- since: 4.7
CREATE INDEX {r_forget} ON {replayed}(forget_at)

-- name: workers
-- since: 3
-- Processes that run a worker. Each writes its row once a minute.
CREATE TABLE {workers}(
    id TEXT PRIMARY KEY,
    started_at REAL NOT NULL,
    seen_at REAL NOT NULL,
    about TEXT NOT NULL  -- JSON, see `WorkerInfo`
) WITHOUT ROWID

-- name: messages_expires
-- since: 4
-- A message that nobody has claimed by then becomes a dead letter.
ALTER TABLE {messages} ADD COLUMN expires REAL

-- name: m_expires
-- since: 4
CREATE INDEX {m_expires} ON {messages}(expires) WHERE expires IS NOT NULL

-- name: state_next_timer
-- since: 4
-- When the next timer is due: a run of a schedule, or the expiry of a message. May be too early, but never late.
-- NULL if there is none.
ALTER TABLE {state} ADD COLUMN next_timer REAL

-- name: state_kept_since
-- since: 4.7
-- The time since which the history has no gaps, as of the last change of `keep`. NULL if the history is off, or if an
-- older client turned it on.
ALTER TABLE {state} ADD COLUMN kept_since REAL

-- name: schedules
-- since: 4
-- Messages that are published again and again. Times are whole seconds.
CREATE TABLE {schedules}(
    name TEXT PRIMARY KEY,
    next_at INT NOT NULL,
    last_at INT,
    paused INT NOT NULL DEFAULT 0,
    group_id TEXT NOT NULL,
    event TEXT NOT NULL,
    rule TEXT NOT NULL  -- JSON, see arguments/schedules.py
) WITHOUT ROWID

-- name: day_offset
-- since: 4.1
-- How many seconds the time of day is ahead of the queue's time. It gets its row when they first differ.
CREATE TABLE {day_offset}(id INTEGER PRIMARY KEY CHECK(id=1), seconds INT NOT NULL)

-- name: limits
-- since: 4
-- How much all workers together may do in the groups that have a prefix.
CREATE TABLE {limits}(
    prefix TEXT PRIMARY KEY,
    upto TEXT NOT NULL,  -- the first name after all that have the prefix
    running INT,  -- how many groups may run at once
    claims INT,  -- how many claims are allowed within `seconds`
    seconds REAL,
    again REAL  -- when its line is due, or NULL if it has none (queue/lines.sql)
) WITHOUT ROWID

-- name: l_again
-- since: 4
CREATE INDEX {l_again} ON {limits}(again) WHERE again IS NOT NULL

-- name: limit_counts
-- since: 4
-- How many more claims each limit allows at least. The claims of a request write only this table, which is small.
CREATE TABLE {limit_counts}(
    prefix TEXT PRIMARY KEY,
    turn INT NOT NULL DEFAULT 0,  -- when it was last counted
    places INT NOT NULL DEFAULT 0,  -- negative if a claim was refused
    tried INT  -- the rowid of the last group that was claimed or refused
) WITHOUT ROWID

-- name: limit_sizes
-- since: 4
-- The lengths of the prefixes of all limits. To find a group's limits, a statement cuts its id to each of these lengths
-- and looks that up, instead of comparing the id with every limit.
CREATE TABLE {limit_sizes}(size INTEGER PRIMARY KEY)

-- name: limit_claims
-- since: 4
-- The last claims under a limit, by their time and number.
CREATE TABLE {limit_claims}(
    prefix TEXT NOT NULL,
    at REAL NOT NULL,
    number INT NOT NULL,
    PRIMARY KEY(prefix,at,number)
) WITHOUT ROWID

-- name: groups_waits_for
-- since: 4
-- The prefix of the limit that the group waits for.
ALTER TABLE {groups} ADD COLUMN waits_for TEXT

-- name: g_wait
-- since: 4
-- The groups that wait for a limit, in the order in which they continue.
CREATE INDEX {g_wait} ON {groups}(waits_for,priority DESC,turn) WHERE waits_for IS NOT NULL AND paused=0

-- name: messages_retried
-- since: 4.1
-- The last attempt that ended with a counted retry. NULL is the same as 0. Each later attempt was interrupted.
ALTER TABLE {messages} ADD COLUMN retried INT

-- name: messages_forgiven
-- since: 4.6
-- How many attempts before `retried` were interrupted. NULL is the same as 0.
ALTER TABLE {messages} ADD COLUMN forgiven INT

-- name: messages_started
-- since: 4.6
-- The attempt that has gone to a handler without an outcome so far, or 0 if it was unclaimed (operate/suspects.sql).
ALTER TABLE {messages} ADD COLUMN started INT

-- name: messages_crashes
-- since: 4.6
-- How many crashes the message had before the attempt in `started` began.
ALTER TABLE {messages} ADD COLUMN crashes INT

-- name: messages_valid_until
-- since: 4.9
-- The original `expires` of a message, for the history. Statements clear or overwrite `expires` once the message has
-- been claimed in time (the fragment keep_expiry).
ALTER TABLE {messages} ADD COLUMN valid_until REAL

-- name: crashed
-- since: 4.6
-- The failures and crashes of rows in user tables, which have no columns for them (worker/sources/inbox_crashes.py).
CREATE TABLE {crashed}(
    name TEXT PRIMARY KEY,
    failures INT NOT NULL,
    crashes INT NOT NULL,
    state INT NOT NULL,
    at REAL NOT NULL
) WITHOUT ROWID

-- name: c_at
-- since: 4.6
CREATE INDEX {c_at} ON {crashed}(at)

-- name: groups_asked
-- since: 4.1
-- Until when a claim asks for this waiting group (queue/asks.sql).
ALTER TABLE {groups} ADD COLUMN asked REAL

-- name: g_asked
-- since: 4.1
CREATE INDEX {g_asked} ON {groups}(group_id) WHERE asked IS NOT NULL

-- name: steps
-- since: 4
-- The finished steps of each message's handler. A sleep has no result, and done_at is when it ends.
CREATE TABLE {steps}(
    seq INT NOT NULL,
    name TEXT NOT NULL,
    result TEXT,
    done_at REAL NOT NULL,
    PRIMARY KEY(seq,name)
) WITHOUT ROWID

-- name: x_died
-- since: 4.1
-- Dead letters by the time of their death. With the group, a filter needs no row of the table.
CREATE INDEX {x_died} ON {dead}(died_at,seq,group_id)

-- name: tracebacks
-- since: 4.1
-- The tracebacks of dead letters. They are not part of the column `error`, because programs compare and parse that.
CREATE TABLE {tracebacks}(seq INTEGER PRIMARY KEY, traceback TEXT NOT NULL)

-- name: tracebacks_drop
-- since: 4.1
-- A traceback disappears with its dead letter, also if an older client redrives or drops that.
CREATE TRIGGER {tracebacks_drop} AFTER DELETE ON {dead} BEGIN
    DELETE FROM {tracebacks} WHERE seq=OLD.seq;
END

-- name: selections
-- since: 4.1
-- Which groups the subscriptions of each worker match. This is not in the column `about` of {workers}, because older
-- clients refuse new keys there.
CREATE TABLE {selections}(
    id TEXT PRIMARY KEY,
    seen_at REAL NOT NULL,  -- that of the worker, unless an older one has taken over its id
    filters TEXT NOT NULL  -- JSON: the groups, prefix and min_priority of each subscription
) WITHOUT ROWID

-- name: reports
-- since: 4.7
-- The subscriptions that workers have served. A row outlasts its workers, so that operators see a subscription that has
-- no worker left.
CREATE TABLE {reports}(
    digest TEXT PRIMARY KEY,  -- of the subscriptions. Workers with the same ones share a row.
    started_at REAL NOT NULL,
    seen_at REAL NOT NULL,
    serves TEXT NOT NULL,  -- JSON, as in `WorkerInfo`
    filters TEXT NOT NULL  -- as in {selections}
) WITHOUT ROWID

-- name: r_seen
-- since: 4.7
CREATE INDEX {r_seen} ON {reports}(seen_at)

-- name: imports
-- since: 4.2
-- How far each publish_many(resume=) has come (operate/imports.sql).
CREATE TABLE {imports}(
    name TEXT PRIMARY KEY,
    stored INT NOT NULL,  -- how many of its rows are stored
    digest TEXT NOT NULL,  -- of these rows, see core/producers/bookmark.pxi
    used_at REAL NOT NULL
) WITHOUT ROWID

-- name: i_used
-- since: 4.2
-- Only clients up to 0.5.0 use it.
CREATE INDEX {i_used} ON {imports}(used_at)

-- name: trials
-- since: 4.3
-- Last attempts that run alone in their process, so that a crash is their own. Only workers of 0.2.0 write it.
CREATE TABLE {trials}(attempt TEXT PRIMARY KEY, at REAL NOT NULL) WITHOUT ROWID

-- name: t_at
-- since: 4.3
CREATE INDEX {t_at} ON {trials}(at)

-- name: followers
-- since: 4.4
-- The messages behind the head of each run, until they get leases of their own (queue/followers.sql).
CREATE TABLE {followers}(
    head INTEGER PRIMARY KEY,
    group_id TEXT NOT NULL,
    token TEXT NOT NULL,
    until REAL NOT NULL,  -- when the lease of the head ends
    needs_leases INT,  -- only its claim uses this
    seqs TEXT  -- a JSON list
)

-- name: f_group
-- since: 4.4
CREATE UNIQUE INDEX {f_group} ON {followers}(group_id)

-- name: f_token
-- since: 4.4
CREATE UNIQUE INDEX {f_token} ON {followers}(token)

-- name: followers_lease
-- since: 4.4
-- Deleting the row of a run gives each follower its attempt, and its lease if the head still has one. The INSERT
-- always conflicts, as in claim_heads.
CREATE TRIGGER {followers_lease} AFTER DELETE ON {followers} BEGIN
    INSERT INTO {messages}(seq,group_id,event,locked_by)
    SELECT value,'','',iif({head_holds(OLD)},OLD.token,NULL) FROM json_each(OLD.seqs)
    WHERE (SELECT 1 FROM {messages} WHERE seq=value)  -- A join could scan the table.
    ON CONFLICT(seq) DO UPDATE SET attempts=attempts+1
        ,locked_by=ifnull(excluded.locked_by,locked_by)
        ,lock_expiry=iif(excluded.locked_by IS NULL,lock_expiry,OLD.until);
END

-- name: ended
-- since: 4.5
-- Removed limits for which groups still wait. The timers free them if the removal is interrupted.
CREATE TABLE {ended}(prefix TEXT PRIMARY KEY) WITHOUT ROWID

-- name: limit_ends
-- since: 4.5
-- Note a removed limit in {ended} if groups still wait for it, or they could wait forever. It is a trigger, so that it
-- also covers the removals of older clients.
CREATE TRIGGER {limit_ends} AFTER DELETE ON {limits} WHEN EXISTS(SELECT 1 {in_line(OLD.prefix)}) BEGIN
    INSERT OR IGNORE INTO {ended} VALUES(OLD.prefix);
    UPDATE {state} SET next_timer=t;
END

-- name: ended_earlier
-- since: 4.5
-- Removals that were interrupted before the upgrade.
INSERT INTO {ended}
SELECT DISTINCT waits_for FROM {groups} INDEXED BY {g_wait}
WHERE waits_for IS NOT NULL AND paused=0 AND waits_for NOT IN (SELECT prefix FROM {limits})

-- name: removing
-- since: 4.4
-- A procedure that deletes a message by its seq. With a list of seqs, SQLite may scan the table if statistics are old.
CREATE VIEW {removing}(seq) AS SELECT 0 WHERE 0

-- name: removing_do
-- since: 4.4
CREATE TRIGGER {removing_do} INSTEAD OF INSERT ON {removing} BEGIN
    DELETE FROM {messages} WHERE seq=NEW.seq;
END

-- name: following
-- since: 4.4
-- Each follower. It has one more attempt than its row says. If is_held, it also has this token and this lease.
CREATE VIEW {following} AS
SELECT j.value AS seq, f.group_id, f.token, f.until, {head_holds(f)} AS is_held
FROM {followers} f CROSS JOIN json_each(f.seqs) j

-- fragment: really_claimable
-- Group g can be claimed now. Its ready_at does not prove that, because it may be too early.
g.paused=0
AND (SELECT k.due {head})<={t}
AND NOT {live({t})}

-- name: any
-- Groups that can be claimed. The views keep the text of claims short.
CREATE VIEW {any} AS
SELECT g.turn AS turn, g.rowid AS r, g.group_id AS id
FROM {groups} g INDEXED BY {g_ready}
WHERE g.ready_at=0 AND {really_claimable}

-- name: high
-- The same for groups of priority 1 to 4.
CREATE VIEW {high} AS
SELECT g.priority AS priority, g.turn AS turn, g.rowid AS r, g.group_id AS id
FROM {groups} g INDEXED BY {g_pri}
WHERE g.ready_at=0 AND g.priority<>0 AND {really_claimable}

-- name: named
-- since: 4.1
-- Groups that can be claimed, for claims that name their groups and find them by id.
CREATE VIEW {named} AS
SELECT g.priority AS priority, g.turn AS turn, g.rowid AS r, g.group_id AS id
FROM {groups} g INDEXED BY {g_key}
WHERE g.ready_at<={t} AND {really_claimable}

-- name: unblocked
-- since: 4.1
-- Like {named}, but without the test of ready_at. A claim of a prefix makes that test itself, in the form that the
-- index of the prefix needs.
CREATE VIEW {unblocked} AS
SELECT priority, turn, g.rowid AS r, group_id AS id, ready_at, waits_for FROM {groups} g WHERE {really_claimable}

-- name: keyed
-- changed: 4
-- Clients from before version 4.1 of the tables use this instead of {named}. It lets a group that waits for a limit
-- jump its line.
CREATE VIEW {keyed} AS
SELECT g.priority AS priority, g.turn AS turn, g.rowid AS r, g.group_id AS id
FROM {groups} g INDEXED BY {g_key}
WHERE (g.ready_at<={t} OR {again}<={t}) AND {really_claimable}

-- name: leased
-- since: 4
-- The live leases, of which a run has several.
CREATE VIEW {leased} AS
SELECT r.group_id AS id, r.lock_expiry AS until
FROM {messages} r INDEXED BY {m_lock}
WHERE r.locked_by IS NOT NULL AND r.lock_expiry>={t} AND r.locked_by<>{PARKED}

-- fragment: first_claim
-- The first claim that still counts under limit {x}.
FROM {limit_claims} c WHERE c.prefix={x}.prefix AND c.at>{t}-{x}.seconds ORDER BY c.at,c.number LIMIT 1

-- fragment: last_claim
FROM {limit_claims} c WHERE c.prefix={x}.prefix ORDER BY c.at DESC,c.number DESC LIMIT 1

-- fragment: places_and_until
-- How many more claims limit l allows now. If there are none, until is when that may change. {x} finds its leases.
max(0,min(
    -- Free places for running groups. A part of the limit that is not set allows 1e9.
    ifnull(l.running-(SELECT count(DISTINCT r.id) {x}),1e9)
    -- Claims that the rate has left. The log is numbered, so two of its rows give the count.
    ,ifnull(l.claims-ifnull((SELECT c.number {last_claim(l)})+1-(SELECT c.number {first_claim(l)}),0),1e9)
)) AS places,
0.001+min(
    ifnull((SELECT min(r.until) {x}),{NEVER})  -- the first lease ends
    ,ifnull((SELECT c.at+l.seconds {first_claim(l)}),{NEVER})  -- the oldest claim no longer counts
) AS until

-- name: allowed
-- since: 4
-- How many more claims each limit allows, and until when. Claims use the view {room} instead, which needs an index that
-- only queues with limits have.
CREATE VIEW {allowed} AS SELECT l.prefix, {places_and_until({running_under(l)})} FROM {limits} l

-- name: refunding
-- since: 4.1
-- A procedure, like {opening}. Inserting a row into this view runs refunding_do with these arguments.
CREATE VIEW {refunding}(prefix,at,count) AS SELECT 0,0,0 WHERE 0

-- name: refunding_do
-- since: 4.1
-- Remove some claims of one moment from the log of a rate. The later ones move up, so that the numbers have no gap.
CREATE TRIGGER {refunding_do} INSTEAD OF INSERT ON {refunding}
WHEN NEW.count<=(SELECT count(*) FROM {limit_claims} WHERE prefix=NEW.prefix AND at=NEW.at)
BEGIN
    DELETE FROM {limit_claims} WHERE prefix=NEW.prefix AND at=NEW.at
        AND number>(SELECT max(number) FROM {limit_claims} WHERE prefix=NEW.prefix AND at=NEW.at)-NEW.count;
    UPDATE {limit_claims} SET number=number-NEW.count WHERE prefix=NEW.prefix AND at>NEW.at;
END

-- name: served
-- The first message of each blocked group, as h.
CREATE VIEW {served} AS
SELECT g.ready_at AS until, g.turn AS turn, (SELECT k.seq {head}) AS h
FROM {groups} g INDEXED BY {g_due}
WHERE g.ready_at<>0

-- name: stamped
-- Groups that this request has given the current turn, but that have no claimed message yet.
CREATE VIEW {stamped} AS
SELECT g.ready_at AS until, g.group_id AS id
FROM {groups} g INDEXED BY {g_due}
WHERE g.ready_at<>0 AND g.turn=(SELECT turn FROM {state}) AND NOT {live({t})}

-- name: offered
-- since: 4.1
-- The arguments of offered_do. `lifetime` is the seconds from the due time to the expiry.
CREATE VIEW IF NOT EXISTS {offered}({first_fields()},due,lifetime,if_waiting,dedup_id) AS
SELECT 0,0,0,0,0,0,0,0,0,0,0 WHERE 0

-- name: offered_do
-- since: 4.1
-- changed: 4.11
-- Publishes one message, see queue/if_waiting.sql.
CREATE TRIGGER IF NOT EXISTS {offered_do} INSTEAD OF INSERT ON {offered} BEGIN
    {find_waiting};
    {end_expired_leases};
    {store_or_merge};
END

-- name: publishing
-- since: 4.1
-- This view and the next two are the procedures of queue/stored.sql. Their columns are the arguments.
CREATE VIEW {publishing}(lane,number,t,group_id,priority) AS SELECT 0,0,0,0,0 WHERE 0

-- name: publishing_do
-- since: 4.1
-- given: t
-- All that a plain publish does after it has inserted its message.
CREATE TRIGGER {publishing_do} INSTEAD OF INSERT ON {publishing} BEGIN
    REPLACE INTO {lane}(lane,n,at,base) VALUES(:lane,{next_number},{t},(SELECT max(seq) FROM {messages})-1);
    UPDATE {state} SET t={t};
    {add_group};
END

-- name: acking
-- since: 4.1
CREATE VIEW {acking}(lane,number,t,seq,token,group_id,turns) AS SELECT 0,0,0,0,0,0,0 WHERE 0

-- name: acking_do
-- since: 4.1
-- given: t
-- Begin a request, and ack one message. busy is set only around the DELETE, because the triggers of compat.sql would
-- take that for the ack of a legacy worker.
CREATE TRIGGER {acking_do} INSTEAD OF INSERT ON {acking} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_a) VALUES(:lane,{next_number},{t},ifnull((SELECT '[]' {own_message}),'[0]'));
    UPDATE {state} SET t={t},turn=turn+:turns,busy=1;
    DELETE {own_message};
    UPDATE {state} SET busy=0;
    UPDATE {groups} SET ready_at={ready_at} WHERE group_id=:group_id;
    DELETE FROM {groups} WHERE group_id=:group_id AND ready_at={EMPTY};
END

-- name: leasing
-- since: 4.1
CREATE VIEW {leasing}(t,turn,token,visibility,r) AS SELECT 0,0,0,0,0 WHERE 0

-- name: leasing_do
-- since: 4.1
-- given: t, turn
-- Claim the group with the rowid r, if any. It keeps its old turn if a limit refuses it.
CREATE TRIGGER {leasing_do} INSTEAD OF INSERT ON {leasing} BEGIN
    UPDATE {groups} SET {stamp} WHERE rowid=:r;
    UPDATE {messages} SET {new_lease}
    WHERE seq=(SELECT (SELECT k.seq {head}) FROM {groups} g WHERE g.rowid=:r AND g.turn={turn}) AND {not_expired({t})};
END

-- name: told
-- since: 4.1
-- What a single ack or claim returns of each lane: its number, its lost acks, and the hint.
CREATE VIEW {told}(id,v) AS SELECT lane,json_array(n,json(lost_a),(SELECT {plain_hint} FROM {state})) FROM {lane}

-- name: taken
-- since: 4.1
-- The leased message of each stamped group, for `_taken_lease` in core/requests/claimed_rows.pxi.
CREATE VIEW {taken}(until,of_turn,v) AS
SELECT ready_at,turn,json_array({small_fields(m.)},max(priority,0),turn,CAST(event AS TEXT),{exact_time(published_at)})
FROM {groups} g INDEXED BY {g_due}
CROSS JOIN {messages} m INDEXED BY {m_lock} ON m.group_id=g.group_id AND locked_by IS NOT NULL AND lock_expiry=ready_at
WHERE ready_at<>0

-- name: claiming
-- since: 4.10
-- This view and the next four are the procedures of queue/lone.sql.
CREATE VIEW {claiming}(lane,number,t,new_token,visibility) AS SELECT 0,0,0,0,0 WHERE 0

-- name: claiming_do
-- since: 4.10
-- given: t
CREATE TRIGGER {claiming_do} INSTEAD OF INSERT ON {claiming} BEGIN
    REPLACE INTO {lane}(lane,n,at) VALUES(:lane,{next_number},{t});
    {lease_first};
END

-- name: finishing
-- since: 4.10
CREATE VIEW {finishing}(lane,number,t,seq,token,group_id) AS SELECT 0,0,0,0,0,0 WHERE 0

-- name: finishing_do
-- since: 4.10
-- given: t
CREATE TRIGGER {finishing_do} INSTEAD OF INSERT ON {finishing} BEGIN
    {finish_message};
END

-- name: continuing
-- since: 4.10
CREATE VIEW {continuing}(lane,number,t,seq,token,group_id,new_token,visibility) AS SELECT 0,0,0,0,0,0,0,0 WHERE 0

-- name: continuing_do
-- since: 4.10
-- given: t
CREATE TRIGGER {continuing_do} INSTEAD OF INSERT ON {continuing} BEGIN
    {finish_message};
    {lease_first};
END

-- name: nacking
-- since: 4.10
CREATE VIEW {nacking}(lane,number,t,seq,token,group_id,seconds) AS SELECT 0,0,0,0,0,0,0 WHERE 0

-- name: nacking_do
-- since: 4.10
-- given: t
-- What settle_apply does for a NACK or a PARK that counts and has no error.
CREATE TRIGGER {nacking_do} INSTEAD OF INSERT ON {nacking} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_n) VALUES(:lane,{next_number},{t},'[]');
    UPDATE {state} SET t={t},busy=iif({needs_hint} OR NOT EXISTS(SELECT 1 {own_message}),{refuse},1);
    UPDATE {messages} SET locked_by=iif(:seconds NOTNULL,{PARKED},NULL),lock_expiry=ifnull({t}+:seconds,0)
        ,retried=attempts,forgiven=ifnull(forgiven,0)+attempts-1-ifnull(retried,0),started=NULL,{keep_expiry}
    WHERE seq=:seq;
    UPDATE {state} SET busy=0;
    UPDATE {groups} SET ready_at={ready_at} WHERE group_id=:group_id;
END

-- name: extending
-- since: 4.10
CREATE VIEW {extending}(lane,number,t,seq,token,group_id,seconds) AS SELECT 0,0,0,0,0,0,0 WHERE 0

-- name: extending_do
-- since: 4.10
-- given: t
-- Extend a live lease. It keeps its token, so no trigger of compat.sql fires.
CREATE TRIGGER {extending_do} INSTEAD OF INSERT ON {extending} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_n) VALUES(:lane,{next_number},{t},'[]');
    UPDATE {state} SET t=ifnull((SELECT {t} {own_message} AND lock_expiry>={t}),{refuse});
    UPDATE {messages} SET lock_expiry={t}+:seconds,{keep_expiry} WHERE seq=:seq;
    UPDATE {groups} SET ready_at={ready_at} WHERE group_id=:group_id;
END

-- name: granted
-- since: 4.10
-- short: other=o
-- The fields of {taken} by token. The hint follows, and whether the group has another message.
CREATE VIEW {granted}(until,holder,v) AS
SELECT ready_at,locked_by,json_array(
    {small_fields(m.)},max(priority,0),turn,CAST(event AS TEXT),{exact_time(published_at)},{any_ready}-1
    ,EXISTS(SELECT 1 FROM {messages} other INDEXED BY {m_head} WHERE other.group_id=m.group_id AND other.seq<>m.seq)
)
FROM {groups} g INDEXED BY {g_due}
CROSS JOIN {messages} m INDEXED BY {m_lock} ON m.group_id=g.group_id AND locked_by IS NOT NULL AND lock_expiry=ready_at
WHERE ready_at<>0

-- name: shown
-- changed: 4
-- short: first=h locked=l
-- Each group as operators see it.
CREATE VIEW {shown}(group_id,priority,paused,depth,seq,attempts,at,due,token,until) AS
SELECT
    g.group_id,priority
    ,paused OR (SELECT paused FROM {state})
    ,(SELECT count(*) FROM {messages} WHERE group_id=g.group_id)
    ,first.seq,first.attempts,first.published_at
    -- A group that waits for a limit is delayed until it is tried again.
    ,ifnull((SELECT again FROM {limits} WHERE prefix=g.waits_for),first.due)
    ,locked.locked_by,locked.lock_expiry
FROM {groups} g
LEFT JOIN {messages} first ON first.seq=(SELECT k.seq {head})
LEFT JOIN {messages} locked ON locked.seq=(
    -- The message whose lock ends last, even if it has expired.
    SELECT seq FROM {messages} INDEXED BY {m_lock}
    WHERE group_id=g.group_id AND locked_by IS NOT NULL
    ORDER BY lock_expiry DESC,seq DESC
)

-- name: old_groups
-- Legacy databases may have messages whose group has no row.
INSERT OR IGNORE INTO {groups}(group_id) SELECT DISTINCT group_id FROM {messages}

-- name: old_turns
-- short: ordered=o
-- Groups keep the order in which they were served.
UPDATE {groups} SET turn=ordered.turn
FROM (SELECT group_id, row_number() OVER (ORDER BY last_claimed_at, group_id) AS turn FROM {groups}) ordered
WHERE ordered.group_id={groups}.group_id

-- name: state_row
INSERT INTO {state}(id,t,turn) SELECT 1,0,2+count(*)+{kept_turn} FROM {groups}

-- name: old_ready
UPDATE {groups} SET ready_at={ready_at}
