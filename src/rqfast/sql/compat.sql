-- Triggers that keep legacy clients in order while they share the default queue. They exist from the creation of the
-- tables until `rqfast schema finish`.
--
-- rqfast's messages have a published_at, its groups a turn, and its tokens begin with ~. Only its settlements look
-- like those of a legacy worker, so each request sets busy at its start and clears it at its end. A refused legacy
-- worker sees that nothing changed: it finds no message, or its ack has no effect.

-- They are short, because SQLite compiles them with every statement that could fire them. So they do not compute
-- ready_at, but set a value that is never late.

-- fragment: OUR_TOKEN
-- The pattern of rqfast's tokens.
'~*'

-- fragment: sets_legacy_token
-- The update is a claim of a legacy worker.
NEW.locked_by NOT GLOB {OUR_TOKEN} AND NEW.locked_by<>{PARKED} AND {not_ours}

-- fragment: sets_no_token_of_ours
-- The message gets a legacy token, is parked, or is released.
(NEW.locked_by GLOB {OUR_TOKEN}) IS NOT TRUE

-- fragment: not_ours
-- No rqfast request is being applied.
(SELECT busy FROM {state})=0

-- fragment: group_row
-- The row of group {x}, always found by index. Triggers do not allow INDEXED BY on the UPDATE itself.
rowid=(SELECT g.rowid FROM {groups} g INDEXED BY {g_key} WHERE g.group_id={x})

-- name: old_publish
-- A legacy message is due at the queue's time of its commit, like any plain one.
CREATE TRIGGER {old_publish} AFTER INSERT ON {messages}
WHEN NEW.published_at IS NULL AND {not_ours}
BEGIN
    UPDATE {messages} SET due={t} WHERE seq=NEW.seq;
    UPDATE {groups} SET ready_at=0 WHERE {group_row(NEW.group_id)} AND ready_at>0 AND paused=0;
END

-- name: old_group
-- A legacy group gets a new group's turn.
CREATE TRIGGER {old_group} AFTER INSERT ON {groups}
WHEN NEW.turn=0
BEGIN
    UPDATE {groups} SET turn=(SELECT turn-1 FROM {state}) WHERE rowid=NEW.rowid;
END

-- name: old_claim
-- A legacy worker may claim only a head that is due, in a group that is not paused and has no rqfast lease. Otherwise
-- the group moves to the end of the legacy order, so that the worker finds another.
CREATE TRIGGER {old_claim} BEFORE UPDATE OF locked_by ON {messages}
WHEN {sets_legacy_token} AND (
    NEW.due>{t}
    -- It is not the head.
    OR NEW.seq<>(
        SELECT k.seq FROM {messages} k INDEXED BY {m_head}
        WHERE k.group_id=NEW.group_id
        ORDER BY k.rank,k.due,k.seq LIMIT 1
    )
    OR (SELECT paused FROM {state})
    OR (SELECT g.paused FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=NEW.group_id)
    -- A worker of rqfast has a live lease in the group.
    OR EXISTS(
        SELECT 1 FROM {messages} l INDEXED BY {m_lock}
        WHERE l.group_id=NEW.group_id AND l.locked_by IS NOT NULL AND l.lock_expiry>={t}
            AND l.locked_by GLOB {OUR_TOKEN}
    )
)
BEGIN
    UPDATE {groups} SET last_claimed_at=max(last_claimed_at,NEW.lock_expiry) WHERE {group_row(NEW.group_id)};
    SELECT RAISE(IGNORE);
END

-- name: old_claim_in_file
-- Replaces old_claim in a SQLite file. There, harel's workers read a message and then lock it without checking the
-- result. They would work on it anyway, so their claims must fail.
CREATE TRIGGER {old_claim} BEFORE UPDATE OF locked_by ON {messages}
WHEN {sets_legacy_token}
BEGIN
    SELECT RAISE(
        ABORT
        ,'rqfast has taken over this queue, and in a SQLite file harel cannot share it: stop the workers of harel'
    );
END

-- name: old_nack
-- Ignore a legacy nack of a message that rqfast has leased. The legacy lease has expired.
CREATE TRIGGER {old_nack} BEFORE UPDATE OF locked_by ON {messages}
WHEN {sets_no_token_of_ours} AND OLD.locked_by GLOB {OUR_TOKEN} AND OLD.lock_expiry>={t} AND {not_ours}
BEGIN
    SELECT RAISE(IGNORE);
END

-- name: old_ack
-- The same for a legacy ack.
CREATE TRIGGER {old_ack} BEFORE DELETE ON {messages}
WHEN OLD.locked_by GLOB {OUR_TOKEN} AND {not_ours} AND OLD.lock_expiry>={t}
BEGIN
    SELECT RAISE(IGNORE);
END

-- name: old_held
-- After a legacy claim or nack, set when the group is ready. A claim also counts an attempt.
CREATE TRIGGER {old_held} AFTER UPDATE OF locked_by ON {messages}
WHEN {sets_no_token_of_ours} AND {not_ours}
BEGIN
    UPDATE {groups} SET ready_at=iif(NEW.locked_by IS NULL,0,NEW.lock_expiry)
    WHERE {group_row(NEW.group_id)} AND paused=0;
    UPDATE {messages} SET attempts=attempts+1 WHERE seq=NEW.seq AND NEW.locked_by<>{PARKED};
END

-- name: old_run
-- short: expired=c message=s
-- End expired runs of the group. An rqfast claim does this by changing the group's turn.
CREATE TRIGGER {old_run} AFTER UPDATE OF locked_by ON {messages}
WHEN {sets_no_token_of_ours} AND {not_ours}
BEGIN
    UPDATE {messages} SET locked_by=NULL, lock_expiry=0
    FROM (
        SELECT l.seq AS message FROM {messages} l INDEXED BY {m_lock}
        WHERE l.group_id=NEW.group_id AND l.locked_by IS NOT NULL AND l.lock_expiry<{t} AND {is_run(l)}
        ORDER BY l.seq LIMIT 1000000
    ) expired
    WHERE {messages}.seq=expired.message;
END

-- name: old_done
-- After a legacy ack.
CREATE TRIGGER {old_done} AFTER DELETE ON {messages}
WHEN {not_ours}
BEGIN
    UPDATE {groups} SET ready_at=0 WHERE {group_row(OLD.group_id)} AND paused=0;
END

-- name: old_drain
-- Keep a paused group when it becomes empty.
CREATE TRIGGER {old_drain} BEFORE DELETE ON {groups}
WHEN OLD.paused
BEGIN
    SELECT RAISE(IGNORE);
END
