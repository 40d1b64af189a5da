-- The views of one queue. Creating a queue runs these statements after those of schema.sql.
--
-- A view with an INSTEAD OF trigger is a procedure. Each inserted row is a call, and its columns are the arguments.

-- name: removing
-- A procedure that deletes a message by its seq. With a list of seqs, SQLite may scan the table if statistics are old.
CREATE VIEW {removing}(seq) AS SELECT 0 WHERE 0

-- name: removing_do
CREATE TRIGGER {removing_do} INSTEAD OF INSERT ON {removing} BEGIN
    DELETE FROM {messages} WHERE seq=NEW.seq;
END

-- name: following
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
-- Groups that can be claimed, for claims that name their groups and find them by id.
CREATE VIEW {named} AS
SELECT g.priority AS priority, g.turn AS turn, g.rowid AS r, g.group_id AS id
FROM {groups} g INDEXED BY {g_key}
WHERE g.ready_at<={t} AND {really_claimable}

-- name: unblocked
-- Like {named}, but without the test of ready_at. A claim of a prefix makes that test itself, in the form that the
-- index of the prefix needs.
CREATE VIEW {unblocked} AS
SELECT priority, turn, g.rowid AS r, group_id AS id, ready_at, waits_for FROM {groups} g WHERE {really_claimable}

-- name: leased
-- The live leases, of which a run has several.
CREATE VIEW {leased} AS
SELECT r.group_id AS id, r.lock_expiry AS until
FROM {messages} r INDEXED BY {m_lock}
WHERE r.locked_by IS NOT NULL AND r.lock_expiry>={t} AND r.locked_by<>{PARKED}

-- name: refunding
-- A procedure, like {opening}. Inserting a row into this view runs refunding_do with these arguments.
CREATE VIEW {refunding}(prefix,at,count) AS SELECT 0,0,0 WHERE 0

-- name: refunding_do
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

-- name: offered
-- The arguments of offered_do. `lifetime` is the seconds from the due time to the expiry.
CREATE VIEW {offered}({fields()},due,lifetime,if_waiting,dedup_id) AS
SELECT 0,0,0,0,0,0,0,0,0,0,0 WHERE 0

-- name: offered_do
-- Publishes one message, see queue/if_waiting.sql.
CREATE TRIGGER {offered_do} INSTEAD OF INSERT ON {offered} BEGIN
    {find_waiting};
    {end_expired_leases};
    {store_or_merge};
END

-- name: publishing
-- This view and the next two are the procedures of queue/stored.sql. Their columns are the arguments.
CREATE VIEW {publishing}(lane,number,t,group_id,priority) AS SELECT 0,0,0,0,0 WHERE 0

-- name: publishing_do
-- given: t
-- All that a plain publish does after it has inserted its message.
CREATE TRIGGER {publishing_do} INSTEAD OF INSERT ON {publishing} BEGIN
    REPLACE INTO {lane}(lane,n,at,base) VALUES(:lane,{next_number},{t},(SELECT max(seq) FROM {messages})-1);
    UPDATE {state} SET t={t};
    {add_group};
END

-- name: acking
CREATE VIEW {acking}(lane,number,t,seq,token,group_id,turns) AS SELECT 0,0,0,0,0,0,0 WHERE 0

-- name: acking_do
-- given: t
-- Begin a request, and ack one message.
CREATE TRIGGER {acking_do} INSTEAD OF INSERT ON {acking} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_a) VALUES(:lane,{next_number},{t},ifnull((SELECT '[]' {own_message}),'[0]'));
    UPDATE {state} SET t={t},turn=turn+:turns;
    DELETE {own_message};
    UPDATE {groups} SET ready_at={ready_at} WHERE group_id=:group_id;
    DELETE FROM {groups} WHERE group_id=:group_id AND ready_at={EMPTY};
END

-- name: leasing
CREATE VIEW {leasing}(t,turn,token,visibility,r) AS SELECT 0,0,0,0,0 WHERE 0

-- name: leasing_do
-- given: t, turn
-- Claim the group with the rowid r, if any. It keeps its old turn if a limit refuses it.
CREATE TRIGGER {leasing_do} INSTEAD OF INSERT ON {leasing} BEGIN
    UPDATE {groups} SET {stamp} WHERE rowid=:r;
    UPDATE {messages} SET {new_lease}
    WHERE seq=(SELECT (SELECT k.seq {head}) FROM {groups} g WHERE g.rowid=:r AND g.turn={turn}) AND {not_expired({t})};
END

-- name: told
-- What a single ack or claim returns of each lane: its number, its lost acks, and the hint.
CREATE VIEW {told}(id,v) AS SELECT lane,json_array(n,json(lost_a),(SELECT {plain_hint} FROM {state})) FROM {lane}

-- name: taken
-- The leased message of each stamped group, for `_taken_lease` in core/requests/claimed_rows.pxi.
CREATE VIEW {taken}(until,of_turn,v) AS
SELECT ready_at,turn,json_array({small_fields(m.)},max(priority,0),turn,CAST(event AS TEXT),{exact_time(published_at)})
FROM {groups} g INDEXED BY {g_due}
CROSS JOIN {messages} m INDEXED BY {m_lock} ON m.group_id=g.group_id AND locked_by IS NOT NULL AND lock_expiry=ready_at
WHERE ready_at<>0

-- name: claiming
-- This view and the next four are the procedures of queue/lone.sql.
CREATE VIEW {claiming}(lane,number,t,new_token,visibility) AS SELECT 0,0,0,0,0 WHERE 0

-- name: claiming_do
-- given: t
CREATE TRIGGER {claiming_do} INSTEAD OF INSERT ON {claiming} BEGIN
    REPLACE INTO {lane}(lane,n,at) VALUES(:lane,{next_number},{t});
    {lease_first};
END

-- name: finishing
CREATE VIEW {finishing}(lane,number,t,seq,token,group_id) AS SELECT 0,0,0,0,0,0 WHERE 0

-- name: finishing_do
-- given: t
CREATE TRIGGER {finishing_do} INSTEAD OF INSERT ON {finishing} BEGIN
    {finish_message};
END

-- name: continuing
CREATE VIEW {continuing}(lane,number,t,seq,token,group_id,new_token,visibility) AS SELECT 0,0,0,0,0,0,0,0 WHERE 0

-- name: continuing_do
-- given: t
CREATE TRIGGER {continuing_do} INSTEAD OF INSERT ON {continuing} BEGIN
    {finish_message};
    {lease_first};
END

-- name: nacking
CREATE VIEW {nacking}(lane,number,t,seq,token,group_id,seconds) AS SELECT 0,0,0,0,0,0,0 WHERE 0

-- name: nacking_do
-- given: t
-- What settle_apply does for a NACK or a PARK that counts and has no error.
CREATE TRIGGER {nacking_do} INSTEAD OF INSERT ON {nacking} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_n) VALUES(:lane,{next_number},{t},'[]');
    UPDATE {state} SET t=iif({needs_hint} OR NOT EXISTS(SELECT 1 {own_message}),{refuse},{t});
    UPDATE {messages} SET locked_by=iif(:seconds NOTNULL,{PARKED},NULL),lock_expiry=ifnull({t}+:seconds,0)
        ,retried=attempts,forgiven=ifnull(forgiven,0)+attempts-1-ifnull(retried,0),started=NULL,{keep_expiry}
    WHERE seq=:seq;
    UPDATE {groups} SET ready_at={ready_at} WHERE group_id=:group_id;
END

-- name: extending
CREATE VIEW {extending}(lane,number,t,seq,token,group_id,seconds) AS SELECT 0,0,0,0,0,0,0 WHERE 0

-- name: extending_do
-- given: t
-- Extend a live lease.
CREATE TRIGGER {extending_do} INSTEAD OF INSERT ON {extending} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_n) VALUES(:lane,{next_number},{t},'[]');
    UPDATE {state} SET t=ifnull((SELECT {t} {own_message} AND lock_expiry>={t}),{refuse});
    UPDATE {messages} SET lock_expiry={t}+:seconds,{keep_expiry} WHERE seq=:seq;
    UPDATE {groups} SET ready_at={ready_at} WHERE group_id=:group_id;
END

-- name: granted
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
