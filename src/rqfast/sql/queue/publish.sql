-- Publishing. :rows is a JSON list with a row for each message, and :groups is a JSON object with the priority of each
-- of their groups.
--
-- If no message of a request has options, it needs only publish_plain and publish_groups. Else it sends those of the
-- others that its options need, in this order, after the statements of dedup.sql. large.sql has the forms for large
-- events.

-- fragment: first_seq
-- The seq for the first row. Each row's own seq is this plus its position, which is `key` in json_each.
{noted(base)}+1

-- name: publish_plain
-- parameters: events
-- :events is {group:event,..}, where a group can occur many times. Unlike a list of rows, it is parsed only once. The
-- seqs follow the order of its text. All messages are due at the queue's time, so seq alone orders them.
--
-- With OR FAIL, SQLite keeps no journal to undo this one statement. An error rolls back the whole transaction anyway,
-- except in a statement with RETURNING on rqlite v8. So never combine the two.
INSERT OR FAIL INTO {messages}(group_id,event,due,published_at)
SELECT key, value, {t}, {t} FROM json_each(:events)

-- fragment: or_update_group
-- What a publish changes in a group that exists.
ON CONFLICT(group_id) DO UPDATE SET
    -- Only the first publish sets the priority. A group paused while empty has -1 until then.
    priority=iif(priority<0,excluded.priority,priority),
    ready_at={ready_at}
WHERE {groups}.ready_at>0  -- A claimable group stays claimable.

-- name: publish_groups
-- parameters: groups
INSERT OR FAIL INTO {groups}(group_id,priority,turn)
SELECT key, value, {fresh_turn}
FROM json_each(:groups)
WHERE 1  -- Without a WHERE, SQLite would read ON CONFLICT as the ON of a join.
{or_update_group}

-- fragment: kept
-- True unless the ack sent with this row was lost.
(value->>{publish.ack} IS NULL OR value->>{publish.ack} NOT IN (SELECT a.value FROM json_each({noted(lost_a)}) a))

-- fragment: stored
-- True if a row becomes a message: its ack was not lost, and its dedup id points to its own seq.
{kept} AND (
    value->>{publish.dedup_id} IS NULL
    OR (SELECT d.seq FROM {dedup} d WHERE d.id=value->>{publish.dedup_id})={first_seq}+key
)

-- fragment: full_row
-- The fields of a message with options, and its due time.
{first_seq}+key,
value->>{publish.group},
value->>{publish.event},
value->>{publish.rank},
value->>{publish.headers},
{t},
value->>{publish.key},
{t}+(value->>{publish.delay})

-- name: publish_full
-- parameters: rows, lane
-- Store messages with options.
INSERT INTO {messages}({fields()},due)
SELECT {full_row}
FROM json_each(:rows)
WHERE {stored}

-- name: publish_expires
-- parameters: rows, lane
-- Set when the new messages expire. The INSERT always conflicts, as in claim_heads.
INSERT INTO {messages}(seq,group_id,event,expires)
SELECT {first_seq}+j.key,'','',j.value->>{publish.expires}
FROM json_each(:rows) j
WHERE j.value->>{publish.expires}>0
    AND (SELECT 1 FROM {messages} m WHERE m.seq={first_seq}+j.key)  -- A join could scan the table.
ON CONFLICT(seq) DO UPDATE SET expires=due+excluded.expires  -- The row has the seconds after the due time.

-- name: publish_timer
-- parameters: rows
-- short: first_expiry=e
-- Let clients run the timers when the first of these messages expires.
UPDATE {state} SET next_timer=first_expiry
FROM (SELECT min({t}+(value->>{publish.delay})+(value->>{publish.expires})) AS first_expiry FROM json_each(:rows))
WHERE next_timer IS NULL OR next_timer>first_expiry

-- name: publish_full_groups
-- parameters: groups
-- Add only groups that have a message. groups_ready then sets when they can be claimed.
INSERT INTO {groups}(group_id,priority,turn)
SELECT j.key, j.value, {fresh_turn}
FROM json_each(:groups) j
WHERE EXISTS(SELECT 1 FROM {messages} e INDEXED BY {m_head} WHERE e.group_id=j.key)
ON CONFLICT(group_id) DO UPDATE SET priority=excluded.priority WHERE {groups}.priority<0
