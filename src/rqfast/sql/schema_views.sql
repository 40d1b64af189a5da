-- The views of one queue. Creating a queue runs these statements after those of schema.sql.
--
-- A trigger with the header `arguments` is a procedure. The loader adds its view, and each inserted row is a call.
-- A procedure finds each row by its key. With a join or a list of seqs, SQLite scans the messages if old statistics say
-- that they are few. For the same reason, views read a message with subqueries.

-- name: queued
-- Each message with all that is known of it. Only one that a lease covers has a token and a lease_end.
CREATE VIEW {queued} AS
SELECT k.group_id,k.rank,k.due,k.seq,k."key"
    ,(SELECT event FROM {messages} WHERE seq=k.seq) AS event
    ,(SELECT headers FROM {messages} WHERE seq=k.seq) AS headers
    ,(SELECT published_at FROM {messages} WHERE seq=k.seq) AS published_at
    ,ifnull(n.attempts,0)+{is_leased} AS attempts,n.parked_until,n.expires,n.valid_until,n.error
    ,iif({is_leased},g.token,NULL) AS token,iif({is_leased},g.lease_end,NULL) AS lease_end
    ,max(ifnull(g.priority,0),0) AS priority,g.last_claimed_at
FROM {places} k {with_lease}

-- name: idle
-- The messages that no live lease covers.
CREATE VIEW {idle} AS
SELECT seq,group_id FROM {messages} one WHERE NOT EXISTS(
    SELECT 1 FROM {groups} INDEXED BY {g_running}
    WHERE group_id=one.group_id AND lease_end>={t} AND (SELECT token FROM {queued} WHERE {is_place_of(one)}) NOTNULL
)

-- name: expiring
-- The messages that have an expiry.
CREATE VIEW {expiring} AS
SELECT seq,group_id,expires,error,(SELECT attempts>0 FROM {queued} WHERE {has_seq(e.seq)}) AS was_claimed
FROM {notes} e INDEXED BY {n_expires} WHERE expires IS NOT NULL

-- name: any
-- Groups that can be claimed. The views keep the text of claims short.
CREATE VIEW {any} AS
SELECT turn, rowid AS r, group_id AS id FROM {groups} g INDEXED BY {g_ready} WHERE ready_at=0 AND {claimable({t})}

-- name: high
-- The same for groups of priority 1 to 4.
CREATE VIEW {high} AS
SELECT priority, turn, rowid AS r, group_id AS id FROM {groups} g INDEXED BY {g_pri}
WHERE ready_at=0 AND priority<>0 AND {claimable({t})}

-- name: named
-- The same for claims that name their groups, and find them by id.
CREATE VIEW {named} AS
SELECT priority, turn, rowid AS r, group_id AS id FROM {groups} g INDEXED BY {g_key}
WHERE ready_at<={t} AND {claimable({t})}

-- name: unblocked
-- Like {named}, but without the test of ready_at. A claim of a prefix makes that test itself, in the form that the
-- index of the prefix needs.
CREATE VIEW {unblocked} AS
SELECT priority, turn, rowid AS r, group_id AS id, ready_at, waits_for FROM {groups} g WHERE {claimable({t})}

-- name: leases
-- Each lease, with the number of messages that it covers.
CREATE VIEW {leases} AS
SELECT group_id,token,lease_end,last_claimed_at,iif(newest,(SELECT count(*) FROM {run_of(g)}),1) AS messages
FROM {groups} g INDEXED BY {g_running} WHERE lease_end IS NOT NULL

-- name: occupied
-- The live ones, for limits.
CREATE VIEW {occupied} AS
SELECT group_id AS id, lease_end AS until FROM {groups} INDEXED BY {g_running} WHERE lease_end>={t}

-- name: unextendable
-- The groups whose lease has ended and cannot be extended. Either a parked message blocks the group, or it has a limit,
-- so another group may have taken its place.
CREATE VIEW {unextendable} AS
SELECT group_id FROM {groups} g WHERE lease_end<{t} AND ({live({t})} OR EXISTS(SELECT 1 FROM {limits_of(g.group_id)}))

-- name: claimed
-- What a claim returns of each group that it has just leased, apart from the event and its time.
CREATE VIEW {claimed}(until,token,fields,head,r) AS SELECT ready_at,token,{head_json},head,g.rowid {blocked_heads}

-- name: delivering_do
-- arguments: fields, head, r
-- rqlite returns the rows of a write only for RETURNING. Inserting into this view returns rows and stores nothing.
-- It skips a head that somebody has deleted by hand.
CREATE TRIGGER {delivering_do} INSTEAD OF INSERT ON {delivering} BEGIN
    SELECT RAISE(IGNORE) WHERE NEW.fields IS NULL;
END

-- name: run_choice
-- The messages that a run can take. It ends before one that is not due. That of a worker also ends before a message
-- that comes alone: after two crashes, or if it may have expired after one.
CREATE VIEW {run_choice} AS
SELECT k.group_id,k.rank,k.due,k.seq,k.due>{t} AS is_early
    ,attempts AND (crashes+(started NOTNULL)>1 OR expires AND failures=0) AS comes_alone
    ,(SELECT {event_size} FROM {messages} WHERE seq=k.seq) AS size
FROM {places} k LEFT JOIN {notes} n ON n.seq=k.seq

-- name: run_texts
-- The messages behind the head of each run, for `_unpacked_runs` in core/requests/claimed_rows.pxi. The text is not
-- JSON, because escaping large events would cost more than all the rest.
CREATE VIEW {run_texts}(group_row,text) AS
SELECT rowid,(
    SELECT group_concat((
        SELECT json_array(seq,rank,headers,"key",ifnull(attempts,0),expires,{exact_time(published_at)})
            ||{SEPARATOR}||event
        FROM {messages} WHERE seq=member
    ),{SEPARATOR})
    FROM (SELECT k.seq AS member,n.attempts,n.expires FROM {run_of(g)} AND k.seq<>g.head ORDER BY k.rank,k.due,k.seq)
)
FROM {groups} g

-- name: removing_do
-- arguments: seq
CREATE TRIGGER {removing_do} INSTEAD OF INSERT ON {removing} BEGIN
    DELETE FROM {messages} WHERE seq=NEW.seq;
END

-- name: removing_first_do
-- arguments: group_id, rank, due, seq
-- Delete a message if it is the first of its lease, and find the next one.
CREATE TRIGGER {removing_first_do} INSTEAD OF INSERT ON {removing_first} BEGIN
    DELETE FROM {messages} WHERE seq=NEW.seq AND NEW.seq=(SELECT leased FROM {groups} WHERE group_id=NEW.group_id);
    UPDATE {groups}
    SET leased=(SELECT k.seq FROM {run_of({groups})} AND {is_behind} ORDER BY k.rank,k.due,k.seq LIMIT 1)
    WHERE group_id=NEW.group_id AND leased=NEW.seq;
END

-- fragment: is_behind
(k.rank,k.due,k.seq)>(+NEW.rank,+NEW.due,+NEW.seq)

-- name: burying_do
-- arguments: seq, reason, error
-- Move a message to the dead letters, with everything that a redrive needs.
CREATE TRIGGER {burying_do} INSTEAD OF INSERT ON {burying} BEGIN
    INSERT INTO {dead}({fields()},attempts,due,priority,reason,error,died_at)
    SELECT {fields(m.)},ifnull((SELECT attempts FROM {queued} WHERE {is_place_of(m)}),0),{due_of(m)}
        ,ifnull((SELECT max(priority,0) FROM {groups} WHERE group_id=m.group_id),0),NEW.reason,NEW.error,{t}
    FROM {messages} m WHERE m.seq=NEW.seq;
    DELETE FROM {messages} WHERE seq=NEW.seq;
END

-- name: cutting_do
-- arguments: group_id, rank, due, seq
-- Let a run end at this place. The messages behind it wait again, and their attempt does not count.
CREATE TRIGGER {cutting_do} INSTEAD OF INSERT ON {cutting} BEGIN
    UPDATE {notes} SET started=nullif(started,attempts+1),parked_until=NULL WHERE seq IN (
        SELECT k.seq FROM {groups} g INDEXED BY {g_key} CROSS JOIN {run_of(g)}
            AND g.group_id=NEW.group_id AND {is_behind}
    );
    UPDATE {groups} SET last_rank=NEW.rank,last_due=NEW.due,last_seq=NEW.seq
    WHERE group_id=NEW.group_id AND (last_rank,last_due,last_seq)>(NEW.rank,NEW.due,NEW.seq);
END

-- name: giving_back_do
-- arguments: t, seq, group_id, is_held, action, seconds, error, uncounted, unused
-- given: t
-- Return a leased message to the queue. `is_held` is 0 if it has already gone back with an earlier one of its run.
--   NACK     frees it at its place.
--   PARK     keeps its place, and blocks the group for some seconds. This is a nack with a delay.
--   DEFER    frees it and makes it due later, so other messages of the group go first.
--   UNCLAIM  frees it at its place, and does not count the attempt. Nobody has handled it, so it can still expire.
CREATE TRIGGER {giving_back_do} INSTEAD OF INSERT ON {giving_back} BEGIN
    UPDATE {groups} SET leased=nullif(leased,:seq),last_seq=iif(newest,:seq-1,last_seq)
    WHERE group_id=:group_id AND :is_held;
    -- groups_free skips a run that keeps earlier messages.
    UPDATE {groups} SET ready_at=max(ready_at,{t}+:seconds) WHERE :action={PARK} AND group_id=:group_id AND newest;
    UPDATE {places} SET due={t}+:seconds WHERE :action={DEFER} AND {has_seq(:seq)};
    INSERT INTO {notes}(seq,group_id) SELECT :seq,:group_id WHERE :action<>{UNCLAIM} ON CONFLICT DO NOTHING;
    UPDATE {notes} SET
        attempts=attempts+({counts} AND :is_held)
        ,failures=failures+{counts}
        -- Only an outcome clears a suspect.
        ,started=iif(:action={UNCLAIM} OR :unused,started*(started<attempts+:is_held),NULL)
        ,parked_until=iif(:action={PARK},{t}+:seconds,NULL)
        ,due=iif(:action={DEFER},{t}+:seconds,due)
        ,expires=iif(:uncounted,NULL,expires)  -- It was claimed in time, so it must not expire although attempts is 0.
        ,error=ifnull(:error,error)
    WHERE seq=:seq;
END

-- fragment: counts
(:action<>{UNCLAIM} AND :uncounted IS NULL)

-- name: renewing_do
-- arguments: group_id, until
CREATE TRIGGER {renewing_do} INSTEAD OF INSERT ON {renewing} BEGIN
    UPDATE {groups} SET {renew(NEW.until)} WHERE group_id=NEW.group_id;
END

-- name: refreshing_do
-- arguments: group_id
-- Bring a group's row up to date after an operating call. That may have deleted messages of a lease that has ended.
CREATE TRIGGER {refreshing_do} INSTEAD OF INSERT ON {refreshing} BEGIN
    UPDATE {groups} SET {advance({groups})} WHERE group_id=NEW.group_id AND newest IS NOT NULL;
    UPDATE {groups} SET {no_lease} WHERE group_id=NEW.group_id AND token IS NOT NULL AND {lease_is_empty};
    UPDATE {groups} SET {refresh({groups})} WHERE group_id=NEW.group_id;
END

-- name: refunding_do
-- arguments: prefix, at, count
-- Remove some claims of one moment from the log of a rate. The later ones move up, so that the numbers have no gap.
CREATE TRIGGER {refunding_do} INSTEAD OF INSERT ON {refunding}
WHEN NEW.count<=(SELECT count(*) FROM {limit_claims} WHERE prefix=NEW.prefix AND at=NEW.at)
BEGIN
    DELETE FROM {limit_claims} WHERE prefix=NEW.prefix AND at=NEW.at
        AND number>(SELECT max(number) FROM {limit_claims} WHERE prefix=NEW.prefix AND at=NEW.at)-NEW.count;
    UPDATE {limit_claims} SET number=number-NEW.count WHERE prefix=NEW.prefix AND at>NEW.at;
END

-- name: storing_do
-- arguments: lane, t, "key", value, event
-- given: t
-- Publish one message whose event came apart from its row, see queue/large.sql.
CREATE TRIGGER {storing_do} INSTEAD OF INSERT ON {storing} WHEN {stored(NEW.)} BEGIN
    INSERT INTO {messages}({full_columns}) VALUES({full_row(NEW.)},NEW.event);
END

-- name: offered_do
-- arguments: seq, group_id, rank, due, published_at, "key", headers, event, lifetime, if_waiting, dedup_id
-- Publish one message, see queue/if_waiting.sql. `lifetime` is the seconds from the due time to the expiry.
CREATE TRIGGER {offered_do} INSTEAD OF INSERT ON {offered} BEGIN
    {find_waiting};
    {end_expired_lease};
    {store_or_merge};
END

-- name: moving_do
-- arguments: seq, group_id, rank, due, delay
-- Correct the place of a message that the same transaction has published, see operate/tasks.sql.
CREATE TRIGGER {moving_do} INSTEAD OF INSERT ON {moving} BEGIN
    UPDATE {places} SET rank=NEW.rank,due=NEW.due WHERE {has_seq(NEW.seq)};
    UPDATE {messages} SET rank=NEW.rank,due=NEW.due WHERE seq=NEW.seq;
    UPDATE {notes} SET due=NULL,expires=expires+NEW.delay,valid_until=valid_until+NEW.delay WHERE seq=NEW.seq;
    UPDATE {groups} SET {refresh({groups})} WHERE group_id=NEW.group_id;
END

-- name: publishing_do
-- arguments: lane, number, t, group_id, priority
-- given: t
-- All that a plain publish does after it has inserted its message. This and the next four belong to queue/stored.sql.
CREATE TRIGGER {publishing_do} INSTEAD OF INSERT ON {publishing} BEGIN
    REPLACE INTO {lane}(lane,n,at,base) VALUES(:lane,{next_number},{t},(SELECT max(seq) FROM {messages})-1);
    UPDATE {state} SET t={t};
    {add_group};
END

-- name: acking_do
-- arguments: lane, number, t, seq, token, group_id, turns
-- given: t
-- Begin a request, and ack one message.
CREATE TRIGGER {acking_do} INSTEAD OF INSERT ON {acking} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_a) VALUES(:lane,{next_number},{t},ifnull((SELECT '[]' {own_lease}),'[0]'));
    UPDATE {state} SET t={t},turn=turn+:turns;
    DELETE FROM {messages} WHERE seq=(SELECT leased {own_lease});
    UPDATE {groups} SET {free({groups})} WHERE {is_own_lease};
    DELETE FROM {groups} WHERE group_id=:group_id AND ready_at={EMPTY};
END

-- name: leasing_do
-- arguments: t, token, visibility, r
-- given: t
-- Claim the group with the rowid r, if any. A limit may refuse it.
CREATE TRIGGER {leasing_do} INSTEAD OF INSERT ON {leasing} BEGIN
    UPDATE {groups} SET {new_lease(:token)} WHERE rowid=:r;
END

-- name: lane_outcome
-- What a single ack or claim returns of each lane: its number, its lost acks, and the hint.
CREATE VIEW {lane_outcome}(id,v) AS
SELECT lane,json_array(n,json(lost_a),(SELECT {plain_hint} FROM {state})) FROM {lane}

-- name: stored_head
-- Like {claimed}, but with the whole message, for `_taken_lease` in core/requests/claimed_rows.pxi.
CREATE VIEW {stored_head}(until,holder,v) AS SELECT ready_at,token,{head_json({and_event})} {blocked_heads}

-- fragment: and_event
,CAST(event AS TEXT),{exact_time(published_at)}

-- name: claiming_do
-- arguments: lane, number, t, new_token, visibility
-- given: t
-- This procedure and the rest belong to queue/lone.sql.
CREATE TRIGGER {claiming_do} INSTEAD OF INSERT ON {claiming} BEGIN
    REPLACE INTO {lane}(lane,n,at) VALUES(:lane,{next_number},{t});
    {lease_first};
END

-- name: finishing_do
-- arguments: lane, number, t, seq, token, group_id
-- given: t
CREATE TRIGGER {finishing_do} INSTEAD OF INSERT ON {finishing} BEGIN
    {finish_message};
END

-- name: continuing_do
-- arguments: lane, number, t, seq, token, group_id, new_token, visibility
-- given: t
CREATE TRIGGER {continuing_do} INSTEAD OF INSERT ON {continuing} BEGIN
    {finish_message};
    {lease_first};
END

-- name: nacking_do
-- arguments: lane, number, t, seq, token, group_id, seconds
-- given: t
CREATE TRIGGER {nacking_do} INSTEAD OF INSERT ON {nacking} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_n) VALUES(:lane,{next_number},{t},'[]');
    UPDATE {state} SET t=iif({needs_hint} OR NOT EXISTS(SELECT 1 {own_lease}),{refuse},{t});
    {note_failure(VALUES({failure}))};
    UPDATE {groups} SET {no_lease},ready_at=iif(paused,{PAUSED},{unleased_ready_at({groups})}) WHERE group_id=:group_id;
END

-- name: extending_do
-- arguments: lane, number, t, seq, token, group_id, seconds
-- given: t
-- Extend a live lease.
CREATE TRIGGER {extending_do} INSTEAD OF INSERT ON {extending} BEGIN
    REPLACE INTO {lane}(lane,n,at,lost_n) VALUES(:lane,{next_number},{t},'[]');
    UPDATE {state} SET t=ifnull((SELECT {t} {own_lease} AND lease_end>={t}),{refuse});
    UPDATE {groups} SET {renew({t}+:seconds)} WHERE group_id=:group_id;
END

-- name: lone_head
-- The fields of {stored_head}, then the hint, and whether the group has another message.
CREATE VIEW {lone_head}(until,holder,v) AS
SELECT ready_at,token,{head_json(
    {and_event},{any_ready}-1,EXISTS(SELECT 1 FROM {places} k WHERE k.group_id=g.group_id AND k.seq<>head)
)} {blocked_heads}
