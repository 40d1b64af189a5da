-- Single calls on rqlite. It parses, compiles and logs every statement of every request, which costs a single call
-- more than its rows do. So the short statements of single.sql are stored there, as procedures. They leave
-- the same rows as the general statements, so the results of a lost reply are read in the same way.
--
-- These acks and claims handle every case, such as limits and chosen groups. lone.sql is cheaper for the usual one.

-- fragment: new_time
(SELECT max(t,:now) FROM {state})

-- name: stored_message
-- parameters: group_id, event, now
-- This INSERT is outside the procedure, so that the server reports the seq as last_insert_id, without RETURNING.
{add_message({new_time})}

-- name: stored_publish
-- parameters: lane, number, now, group_id, priority
-- The rest of the publish that stored_message has begun. If the lane's number is wrong, as in a repeated request, this
-- fails and rolls back the message.
INSERT INTO {publishing} VALUES(:lane,:number,{new_time},:group_id,:priority)

-- fragment: call_acking
INSERT INTO {acking} VALUES(:lane,:number,{new_time},:seq,:token,:group_id,{x})

-- fragment: stored_outcome
-- Return what the statement outcome does. SQLite must compute it after the procedure has run. Otherwise it would have
-- the lane's old number, which the client would notice.
RETURNING (SELECT v FROM {lane_outcome} WHERE id=:lane) AS v,t

-- name: stored_ack
-- parameters: lane, number, now, seq, token, group_id
-- This is a whole request, so it is atomic on every version. Up to v9.4.1, rqlite would commit the other statements of
-- a transaction if one with RETURNING failed (https://github.com/rqlite/rqlite/issues/2530).
{call_acking(0)} {stored_outcome}

-- name: stored_ack_first
-- parameters: lane, number, now, seq, token, group_id
-- Like stored_ack, before a claim in the same request. It also moves the queue's turn for that claim.
{call_acking(2)}

-- name: stored_turn
-- parameters: _, _, now
-- Like clock_step, for a claim without an ack.
UPDATE {state} SET t=max(t,:now),turn=turn+2
WHERE {all_exist({any})}

-- fragment: call_leasing
-- Lease the head of the first group in {x}, and end the request.
INSERT INTO {leasing} VALUES({t},:token,:visibility,(SELECT r FROM {x} ORDER BY turn,r LIMIT {going}))
{stored_outcome},(SELECT v FROM {stored_head} WHERE until=t+:visibility AND holder=:token) AS m

-- name: stored_claim_any
-- parameters: token, visibility, _, lane
{call_leasing({any})}

-- name: stored_claim_list
-- parameters: token, visibility, groups, lane
{call_leasing({listed_groups})}

-- name: stored_claim_prefix
-- parameters: token, visibility, bounds, lane
{call_leasing({prefixed_groups})}

-- name: stored_claim_indexed
-- parameters: token, visibility, bounds, lane
{call_leasing({indexed_groups})}

-- fragment: exact_time
-- The time {x} as two integers, because JSON would round it: its seconds, and the rest in units of 2**-62 seconds.
CAST({x} AS INT),CAST(({x}-CAST({x} AS INT))*(1<<62) AS INT)
