-- One statement for each lone claim, ack, nack or extend on rqlite. Their procedures handle only the usual
-- case, so there is less to compile. In any other case the statement fails whole. The client then sends a fuller form
-- with the same number. Both forms leave the same rows.
--
-- Each statement is a whole request. Up to v9.4.1, rqlite would commit the other statements of a transaction if one
-- with RETURNING failed (https://github.com/rqlite/rqlite/issues/2530).

-- name: lone_claim
-- parameters: lane, number, now, new_token, visibility
INSERT INTO {claiming} VALUES(:lane,:number,{new_time},:new_token,:visibility) {lone_lease}

-- name: lone_ack_claim
-- parameters: lane, number, now, seq, token, group_id, new_token, visibility
INSERT INTO {continuing} VALUES({lone_settlement},:new_token,:visibility) {lone_lease}

-- name: lone_ack
-- parameters: lane, number, now, seq, token, group_id
-- This returns no hint, because RETURNING is a quarter of the cost of stored_ack. The client uses the hint that came
-- with the claim of this message.
INSERT INTO {finishing} VALUES({lone_settlement})

-- name: lone_nack
-- parameters: lane, number, now, seq, token, group_id, seconds
INSERT INTO {nacking} VALUES({lone_settlement},:seconds)

-- name: lone_extend
-- parameters: lane, number, now, seq, token, group_id, seconds
INSERT INTO {extending} VALUES({lone_settlement},:seconds) {stored_outcome}

-- fragment: lone_settlement
:lane,:number,{new_time},:seq,:token,:group_id

-- fragment: lone_lease
-- Return the leased message, or else the lane's number. Both are there only after the procedure has run. So the client
-- would notice if SQLite computed RETURNING earlier.
RETURNING ifnull((SELECT v FROM {lone_head} WHERE until=t+:visibility AND holder=:new_token),{noted(n)}) AS v,t

-- fragment: refuse
-- Undo the whole statement. Each procedure checks the lane's number before it gets here. So this error also proves that
-- no earlier copy of the request was applied, and the client can send a fuller form.
RAISE(ABORT,{UNUSUAL})

-- fragment: needs_hint
-- True if the queue is paused, a timer is due or a limit exists. A lone claim or nack cannot report that in its hint,
-- so a fuller form must run. The columns are those of {state}.
paused OR next_timer<={t} OR EXISTS(SELECT 1 FROM {limits})

-- fragment: finish_message
-- Begin a request, and ack one message.
REPLACE INTO {lane}(lane,n,at,lost_a) VALUES(:lane,{next_number},{t},'[]');
UPDATE {state} SET t=ifnull((SELECT {t} {own_lease}),{refuse});
DELETE FROM {messages} WHERE seq=:seq;
UPDATE {groups} SET {free({groups})} WHERE group_id=:group_id;
DELETE FROM {groups} WHERE group_id=:group_id AND ready_at={EMPTY}

-- fragment: lease_first
-- Lease the head of the first group that is marked claimable, if there is one.
UPDATE {state} SET turn=turn+2,t=iif(
    {needs_hint}
    OR EXISTS(SELECT 1 FROM {groups} INDEXED BY {g_due} WHERE ready_at<>0 AND ready_at<={t})  -- It needs wake_due.
    ,{refuse},{t}
);
UPDATE {groups} SET {new_lease(:new_token)} WHERE rowid=(
    -- ready_at may be too early, so the group may still be blocked. Only a fuller form tries the next groups.
    SELECT iif({claimable({t})},rowid,{refuse}) FROM {groups} g INDEXED BY {g_ready} WHERE ready_at=0
    ORDER BY turn,rowid LIMIT 1
)
