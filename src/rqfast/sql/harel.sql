-- What remains of harel's two tables, {harel_messages} and {harel_groups}, once rqfast has taken over their queue.
-- No other statement names them, so none compiles these triggers.

-- name: messages_stub
-- harel creates missing tables, and would then use a queue of its own. So they stay, but never hold a row. Its claims
-- fail, because the columns of a lease are missing. Its publishes fail without the triggers below.
CREATE TABLE {harel_messages}(
    seq INTEGER PRIMARY KEY,
    group_id TEXT,
    event TEXT,
    CONSTRAINT "rqfast has taken over this queue, so publish with rqfast" CHECK(0)
)

-- name: groups_stub
-- A claim of harel in a file reads the rowid of its groups first. So it already fails while the messages still move.
CREATE TABLE {harel_groups}(group_id TEXT PRIMARY KEY, last_claimed_at REAL, priority INT DEFAULT 0, CHECK(0))
WITHOUT ROWID

-- name: harel_publish
-- A message of harel is due at the queue's time of its commit, like any plain one.
CREATE TRIGGER {harel_publish} BEFORE INSERT ON {harel_messages} BEGIN
    INSERT INTO {messages}(group_id,event,due) VALUES(NEW.group_id,NEW.event,{t});
    UPDATE {groups} SET {new_head({groups})},ready_at=paused*ready_at WHERE group_id=NEW.group_id;
    SELECT RAISE(IGNORE);
END

-- name: harel_group
-- harel adds the group after the message. In a file, that is a commit of its own, so the message may already be gone.
CREATE TRIGGER {harel_group} BEFORE INSERT ON {harel_groups} BEGIN
    INSERT INTO {groups}(group_id,priority,turn,head,head_due)
    SELECT NEW.group_id,NEW.priority,{turn}-1,k.seq,k.due {first_of(NEW.group_id)}
    ON CONFLICT(group_id) DO UPDATE SET priority=excluded.priority WHERE priority<0;
    SELECT RAISE(IGNORE);
END

-- name: harel_claim
-- Stop harel's workers while an upgrade empties the table. RAISE would miss a claim that finds no row. A table that
-- does not exist makes each one fail when it is compiled.
CREATE TRIGGER {harel_claim} BEFORE UPDATE ON {harel_messages} BEGIN
    SELECT 1 FROM "rqfast has taken over this queue, so stop the workers of harel";
END

-- name: take_groups
-- Groups keep harel's order, by their last claim and then by their first message. Some may lack their row.
INSERT INTO {groups}(group_id,last_claimed_at,priority,turn)
SELECT group_id,ifnull(last_claimed_at,0),ifnull(priority,0)
    ,row_number() OVER (ORDER BY ifnull(last_claimed_at,0),seq)
FROM (SELECT group_id,min(seq) AS seq FROM {harel_messages} GROUP BY group_id) LEFT JOIN {harel_groups} USING(group_id)
WHERE 1  -- Without a WHERE, SQLite would read ON CONFLICT as the ON of a join.
ON CONFLICT(group_id) DO UPDATE SET priority=iif(priority<0,excluded.priority,priority),ready_at=paused*ready_at

-- name: take_turns
UPDATE {state} SET turn=max(turn,2+(SELECT count(*) FROM {groups}))

-- name: append_locks
-- This statement and the next two are for tables that harel has created next to a queue that exists. Their messages
-- need new ids. harel's workers cannot settle a lease any more, so it only blocks its group, like a parking.
INSERT INTO {notes}(seq,group_id,parked_until)
SELECT seq,group_id,lock_expiry FROM (
    SELECT {last_seq}+row_number() OVER (ORDER BY seq) AS seq,group_id,locked_by,lock_expiry FROM {harel_messages}
)
WHERE locked_by IS NOT NULL

-- name: append_messages
INSERT INTO {messages}(group_id,event,due) SELECT group_id,event,{t} FROM {harel_messages} ORDER BY seq

-- name: append_heads
INSERT INTO {refreshing} SELECT DISTINCT group_id FROM {harel_messages}
