-- The tables of one queue, with their indexes and triggers. Creating a queue runs these statements in order.
--
-- Opening, dropping, checking and repairing read their list of objects from the .sql files (objects.py). Objects in
-- queue/ and operate/ are optional. The call that needs one creates it. They can have these headers:
--
--   needed if: SQL    While this is true, `verify` reports the object as missing. A repair or an upgrade creates it.
--   for each: length  It exists once for each number. Its name ends with #, and its SQL may contain # too.
--
-- `verify` compares stored objects with these texts. So after a release, even a new space needs a new version.

-- name: registry
-- The queues in this database, and the versions of their tables. '' is the default queue.
CREATE TABLE IF NOT EXISTS rqfast_schema(queue TEXT PRIMARY KEY, version INT NOT NULL) WITHOUT ROWID

-- name: registry_add
-- parameters: queue, version
-- If another process has created the queue first, this fails and rolls the whole creation back.
INSERT INTO rqfast_schema(queue,version) VALUES(:queue,:version)

-- name: paused_subscriptions
-- All queues share this table too.
CREATE TABLE IF NOT EXISTS rqfast_paused(subscription TEXT PRIMARY KEY) WITHOUT ROWID

-- name: messages
-- The messages that wait or run, as they were published. Only if_waiting="replace" changes a row later.
CREATE TABLE {messages}(
    seq INTEGER PRIMARY KEY AUTOINCREMENT,
    group_id TEXT NOT NULL,
    rank INT NOT NULL DEFAULT 0,  -- Within a group, lower ranks go first.
    due REAL NOT NULL DEFAULT 0,  -- It cannot be claimed before this time.
    published_at REAL,  -- NULL if harel has published it
    key TEXT,  -- the user's own name for it, which need not be unique
    headers TEXT,
    event TEXT NOT NULL  -- JSON. It comes last, so that the other columns can be read without it.
)

-- name: places
-- The place of each message in the claim order of its group.
CREATE TABLE {places}(
    group_id TEXT NOT NULL,
    rank INT NOT NULL,
    due REAL NOT NULL,
    seq INT NOT NULL,
    key TEXT,
    PRIMARY KEY(group_id,rank,due,seq)
) WITHOUT ROWID

-- name: p_key
-- The messages with a key, and those of each group in claim order. Many groups can use the same key.
CREATE INDEX {p_key} ON {places}(key,group_id,rank,due) WHERE key IS NOT NULL

-- name: notes
-- What changes about a message. It gets a row when an attempt ends without an ack, or at once if it expires.
-- Without a rowid, SQLite finds a row by its key whatever the statistics say.
CREATE TABLE {notes}(
    seq INT PRIMARY KEY,
    group_id TEXT NOT NULL,
    attempts INT NOT NULL DEFAULT 0,  -- without that of a lease that still covers it
    failures INT NOT NULL DEFAULT 0,  -- the attempts that ended with a counted retry. All others were interrupted.
    crashes INT NOT NULL DEFAULT 0,  -- how many it had before the attempt in `started`
    started INT,  -- the attempt that a handler has without an outcome, or 0 if it was unclaimed (operate/suspects.sql)
    parked_until REAL,  -- A nack with a delay blocks the group until then.
    due REAL,  -- replaces that of the message after a defer
    expires REAL,  -- If nobody has claimed it by then, it becomes a dead letter (queue/expiry.sql).
    valid_until REAL,  -- the same for the history. A claim in time does not clear it.
    outside TEXT,  -- the token of the run that its group had when a redrive or a replay returned it
    error TEXT  -- of the last failed attempt
) WITHOUT ROWID

-- name: n_parked
CREATE INDEX {n_parked} ON {notes}(group_id,parked_until) WHERE parked_until IS NOT NULL

-- name: n_expires
CREATE INDEX {n_expires} ON {notes}(expires) WHERE expires IS NOT NULL

-- name: message_added
CREATE TRIGGER {message_added} AFTER INSERT ON {messages} BEGIN
    INSERT INTO {places} VALUES(NEW.group_id,NEW.rank,NEW.due,NEW.seq,NEW."key");
END

-- name: message_deleted
CREATE TRIGGER {message_deleted} AFTER DELETE ON {messages} BEGIN
    DELETE FROM {places} WHERE {is_place_of(OLD)};
    DELETE FROM {notes} WHERE seq=OLD.seq;
END

-- name: groups
-- The groups that have messages or are paused.
CREATE TABLE {groups}(
    group_id TEXT PRIMARY KEY,
    last_claimed_at REAL NOT NULL DEFAULT 0.0,
    priority INT NOT NULL DEFAULT 0,  -- 0 to 4, or -1 if it was paused before it had a message
    -- When it can be claimed, or 0 for now (the fragment ready_at). It may be too early, because claims check the group
    -- again. It must never be late, or claims would miss the group.
    ready_at REAL NOT NULL DEFAULT 0,
    turn INT NOT NULL DEFAULT 0,  -- The group with the smallest turn is claimed next.
    paused INT NOT NULL DEFAULT 0,
    waits_for TEXT,  -- the prefix of the limit that it waits for
    asked REAL,  -- until when a claim asks for this waiting group (queue/asks.sql)
    head INT,  -- the seq of its first message, or NULL
    head_due REAL,
    -- Its lease, or NULL in these four columns. One that has ended stays until the group is claimed again.
    token TEXT,
    lease_end REAL,  -- The lease is still live at this moment.
    leased INT,  -- the seq of the first message that it covers
    newest INT,  -- Only a run has this: the highest seq in the queue at its claim.
    -- The place up to which a run reaches (queue/runs.sql).
    last_rank INT,
    last_due REAL,
    last_seq INT,
    is_whole INT  -- 1 while a run has all the messages of its claim
)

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

-- name: g_wait
-- The groups that wait for a limit, in the order in which they continue.
CREATE INDEX {g_wait} ON {groups}(waits_for,priority DESC,turn) WHERE waits_for IS NOT NULL AND paused=0

-- name: g_asked
CREATE INDEX {g_asked} ON {groups}(group_id) WHERE asked IS NOT NULL

-- name: g_running
-- The groups that have a lease.
CREATE INDEX {g_running} ON {groups}(group_id,lease_end) WHERE lease_end IS NOT NULL

-- name: g_paused
CREATE INDEX {g_paused} ON {groups}(group_id) WHERE paused=1

-- name: interrupted
-- Note the attempts of a lease that ends without a settlement: by the next claim, or by the fragment `interrupt`.
CREATE TRIGGER {interrupted} AFTER UPDATE OF last_claimed_at ON {groups} WHEN OLD.leased IS NOT NULL BEGIN
    INSERT INTO {notes}(seq,group_id,attempts)
    SELECT OLD.leased,OLD.group_id,1
    UNION ALL
    SELECT k.seq,k.group_id,1 FROM {run_of(OLD)} AND k.seq<>OLD.leased
    ON CONFLICT(seq) DO UPDATE SET attempts=attempts+1;
END

-- name: state
-- It has one row.
CREATE TABLE {state}(
    id INTEGER PRIMARY KEY CHECK(id=1),
    t REAL NOT NULL,  -- the queue's time
    turn INT NOT NULL,  -- the turn of the last claim
    fresh INT NOT NULL DEFAULT 1,  -- the turn that a new group gets
    removing INT NOT NULL DEFAULT 0,  -- 1 while an operator deletes messages, so the history records no acks
    paused INT NOT NULL DEFAULT 0,  -- for the whole queue
    boot TEXT,  -- which boot of the machine boot_t belongs to
    boot_t REAL,  -- the queue's time at that boot
    keep REAL,  -- how long the history is kept, in seconds. NULL if it is off.
    kept_since REAL,  -- the time since which the history has no gaps, as of the last change of `keep`
    next_timer REAL,  -- when the next schedule or expiry is due, or NULL. It may be too early, but never late.
    day_offset INT NOT NULL DEFAULT 0  -- how many seconds the time of day is ahead of the queue's time
)

-- name: state_row
INSERT INTO {state}(id,t,turn) SELECT 1,0,2+{kept_turn}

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
    died_at REAL NOT NULL,
    key TEXT,
    traceback TEXT  -- It is not part of `error`, because programs compare and parse that.
)

-- name: x_group
CREATE INDEX {x_group} ON {dead}(group_id)

-- name: x_key
CREATE INDEX {x_key} ON {dead}(key) WHERE key IS NOT NULL

-- name: x_died
-- Dead letters by the time of their death. With the group, a filter needs no row of the table.
CREATE INDEX {x_died} ON {dead}(died_at,seq,group_id)

-- name: history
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
    done_at REAL NOT NULL,
    expires REAL,  -- From this time on, a replay leaves the message out.
    reason TEXT,  -- why a worker has replaced the message with a copy, see history_moved
    moved_to TEXT  -- the group of that copy
)

-- name: h_done
CREATE INDEX {h_done} ON {history}(done_at)

-- name: h_group
CREATE INDEX {h_group} ON {history}(group_id,done_at)

-- name: h_key
CREATE INDEX {h_key} ON {history}(key) WHERE key IS NOT NULL

-- name: replayed
-- The messages that a replay has returned while its `until` was in the future (operate/replay.sql).
CREATE TABLE {replayed}(
    seq INTEGER PRIMARY KEY,
    until REAL NOT NULL,
    forget_at REAL NOT NULL,
    earlier TEXT  -- the `until` of each earlier such replay of the message, in microseconds between commas
)

-- name: r_forget
CREATE INDEX {r_forget} ON {replayed}(forget_at)

-- name: workers
-- Processes that run a worker. Each writes its row once a minute.
CREATE TABLE {workers}(
    id TEXT PRIMARY KEY,
    started_at REAL NOT NULL,
    seen_at REAL NOT NULL,
    about TEXT NOT NULL  -- JSON, see worker/lifecycle/heartbeat.py
) WITHOUT ROWID

-- name: schedules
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

-- name: limits
-- How much all workers together may do in the groups that have a prefix.
CREATE TABLE {limits}(
    prefix TEXT PRIMARY KEY,
    upto TEXT NOT NULL,  -- the first name after all that have the prefix
    running INT,  -- how many groups may run at once
    claims INT,  -- how many claims are allowed within `seconds`
    seconds REAL,
    again REAL,  -- when its line is due, or NULL if it has none (queue/lines.sql)
    ended INT NOT NULL DEFAULT 0  -- 1 if it was removed, but groups still wait for it. It then limits nothing.
) WITHOUT ROWID

-- name: l_again
CREATE INDEX {l_again} ON {limits}(again) WHERE again IS NOT NULL

-- name: l_ended
CREATE INDEX {l_ended} ON {limits}(prefix) WHERE ended=1

-- name: limit_counts
-- How many more claims each limit allows at least. The claims of a request write only this table, which is small.
CREATE TABLE {limit_counts}(
    prefix TEXT PRIMARY KEY,
    turn INT NOT NULL DEFAULT 0,  -- when it was last counted
    places INT NOT NULL DEFAULT 0,  -- negative if a claim was refused
    tried INT  -- the rowid of the last group that was claimed or refused
) WITHOUT ROWID

-- name: limit_sizes
-- The lengths of the prefixes of all limits. To find a group's limits, a statement cuts its id to each of these lengths
-- and looks that up, instead of comparing the id with every limit.
CREATE TABLE {limit_sizes}(size INTEGER PRIMARY KEY)

-- name: limit_claims
-- The last claims under a limit, by their time and number.
CREATE TABLE {limit_claims}(
    prefix TEXT NOT NULL,
    at REAL NOT NULL,
    number INT NOT NULL,
    PRIMARY KEY(prefix,at,number)
) WITHOUT ROWID

-- name: crashed
-- The failures and crashes of rows in user tables, which have no columns for them (worker/sources/inbox_crashes.py).
CREATE TABLE {crashed}(
    name TEXT PRIMARY KEY,
    failures INT NOT NULL,
    crashes INT NOT NULL,
    state INT NOT NULL,
    at REAL NOT NULL
) WITHOUT ROWID

-- name: c_at
CREATE INDEX {c_at} ON {crashed}(at)

-- name: steps
-- The finished steps of each message's handler. A sleep has no result, and done_at is when it ends.
CREATE TABLE {steps}(
    seq INT NOT NULL,
    name TEXT NOT NULL,
    result TEXT,
    done_at REAL NOT NULL,
    PRIMARY KEY(seq,name)
) WITHOUT ROWID

-- name: reports
-- The subscriptions that workers have served. A row outlasts its workers, so that operators see a subscription that has
-- no worker left.
CREATE TABLE {reports}(
    digest TEXT PRIMARY KEY,  -- of the subscriptions. Workers with the same ones share a row.
    started_at REAL NOT NULL,
    seen_at REAL NOT NULL,
    subscriptions TEXT NOT NULL  -- JSON, as in the column `about` of the workers
) WITHOUT ROWID

-- name: r_seen
CREATE INDEX {r_seen} ON {reports}(seen_at)

-- name: imports
-- How far each publish_many(resume=) has come (operate/imports.sql).
CREATE TABLE {imports}(
    name TEXT PRIMARY KEY,
    stored INT NOT NULL,  -- how many of its rows are stored
    digest TEXT NOT NULL,  -- of these rows, see core/producers/bookmark.pxi
    used_at REAL NOT NULL
) WITHOUT ROWID
