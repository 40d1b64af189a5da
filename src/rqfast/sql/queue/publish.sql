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
-- What a plain publish changes in a group that exists. Usually nothing, because the group has an earlier message.
ON CONFLICT(group_id) DO UPDATE SET
    head=excluded.head,head_due=excluded.head_due
    -- Only the first publish sets the priority. A group paused while empty has -1 until then.
    ,priority=iif(priority<0,excluded.priority,priority)
    ,ready_at=iif(
        paused OR lease_end>={t} OR EXISTS(SELECT 1 FROM {parked_at({t})} AND group_id=excluded.group_id)
        ,ready_at,{LIMITED}*(waits_for NOTNULL)  -- The new head is due.
    )
WHERE head IS NOT excluded.head OR priority<0 OR paused  -- The update of a paused group makes its lines due.

-- name: publish_groups
-- parameters: groups
INSERT OR FAIL INTO {groups}(group_id,priority,turn,head,head_due)
SELECT j.key,j.value,{fresh_turn},(SELECT k.seq {first_of(j.key)}),(SELECT k.due {first_of(j.key)})
FROM json_each(:groups) j
WHERE 1  -- Without a WHERE, SQLite would read ON CONFLICT as the ON of a join.
{or_update_group}

-- fragment: kept
-- True unless the ack sent with this row was lost. Here and below, {x} is the table of the row, with a dot.
({x}value->>{publish.ack} IS NULL OR {x}value->>{publish.ack} NOT IN {lost_acks})

-- fragment: stored
-- True if a row becomes a message: its ack was not lost, and its dedup id points to its own seq.
{kept({x})} AND (
    {x}value->>{publish.dedup_id} IS NULL
    OR (SELECT d.seq FROM {dedup} d WHERE d.id={x}value->>{publish.dedup_id})={first_seq}+{x}key
)

-- fragment: full_columns
seq,group_id,rank,due,published_at,"key",headers,event

-- fragment: full_row
-- These columns of a message with options, except for the event.
{first_seq}+{x}key,{x}value->>{publish.group},{x}value->>{publish.rank},{t}+({x}value->>{publish.delay}),{t}
,{x}value->>{publish.key},{x}value->>{publish.headers}

-- name: publish_full
-- parameters: rows, lane
-- Store messages with options. A row without an event is left to publish_bound_rows.
INSERT INTO {messages}({full_columns})
SELECT {full_row},value->>{publish.event} FROM json_each(:rows) WHERE value->>{publish.event} NOTNULL AND {stored}

-- name: publish_expires
-- parameters: rows, lane
-- Note when the new messages expire. The row has the seconds after the due time.
INSERT INTO {notes}(seq,group_id,expires,valid_until)
SELECT seq,its_group,ends,ends FROM (
    SELECT {first_seq}+j.key AS seq,j.value->>{publish.group} AS its_group
        ,(SELECT due FROM {messages} WHERE seq={first_seq}+j.key)+(j.value->>{publish.expires}) AS ends
    FROM json_each(:rows) j
)
WHERE ends IS NOT NULL

-- name: publish_timer
-- parameters: rows
-- short: first_expiry=e
-- Let clients run the timers when the first of these messages expires.
UPDATE {state} SET next_timer=first_expiry
FROM (SELECT min({t}+(value->>{publish.delay})+(value->>{publish.expires})) AS first_expiry FROM json_each(:rows))
WHERE next_timer IS NULL OR next_timer>first_expiry

-- name: publish_full_groups
-- parameters: groups
-- Add only groups that have a message. publish_ready then sets the rest.
INSERT INTO {groups}(group_id,priority,turn)
SELECT j.key, j.value, {fresh_turn}
FROM json_each(:groups) j
WHERE EXISTS(SELECT 1 FROM {places} k WHERE k.group_id=j.key)
ON CONFLICT(group_id) DO UPDATE SET priority=excluded.priority WHERE {groups}.priority<0

-- name: publish_ready
UPDATE OR FAIL {groups} AS g INDEXED BY {g_key} SET {refresh(g)} WHERE {in_request}
