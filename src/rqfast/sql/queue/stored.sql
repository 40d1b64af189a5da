-- Single calls on rqlite. It parses, compiles and logs every statement of every request, which costs a single call
-- more than its rows do. So the short statements of single.sql are stored there, as procedures (schema.sql). They leave
-- the same rows as the general statements, so the results of a lost reply are read in the same way.
--
-- These acks and claims handle every case, such as limits and chosen groups. lone.sql is cheaper for the usual one.

-- fragment: new_time
(SELECT max(t,:now) FROM {state})

-- name: stored_message
-- parameters: group_id, event, now
-- It is outside the procedure, so that the server reports its seq without RETURNING.
{add_message({new_time})}

-- name: stored_publish
-- parameters: lane, number, now, group_id, priority
-- The rest of that publish. With a wrong number it fails, which rolls back the message.
INSERT INTO {publishing} VALUES(:lane,:number,{new_time},:group_id,:priority)

-- fragment: call_acking
INSERT INTO {acking} VALUES(:lane,:number,{new_time},:seq,:token,:group_id,{x})

-- fragment: stored_outcome
-- What outcome returns. SQLite computes it after the procedure. The lane's number in it proves that to the client.
RETURNING (SELECT v FROM {told} WHERE id=:lane) AS v,t

-- name: stored_ack
-- parameters: lane, number, now, seq, token, group_id
-- A whole request. So it is atomic even on v8, which does not roll back other statements if one with RETURNING fails.
{call_acking(0)} {stored_outcome}

-- name: stored_ack_first
-- parameters: lane, number, now, seq, token, group_id
-- The same before a claim.
{call_acking(2)}

-- name: stored_turn
-- parameters: _, _, now
-- clock_step for a claim without an ack. Its token shows that it is ours, so it does not set busy.
UPDATE {state} SET t=max(t,:now),turn=turn+2
-- The view is never read. But if a table or an index of it is lost, this statement fails, which even v8 rolls back.
WHERE 1 OR EXISTS(SELECT 1 FROM {any})

-- fragment: call_leasing
-- Lease the head of the first group in {x}, and end the request.
INSERT INTO {leasing} VALUES({t},{turn},:token,:visibility,(SELECT r FROM {x} ORDER BY turn,r LIMIT {going}))
{stored_outcome},(SELECT v FROM {taken} WHERE until=t+:visibility AND of_turn=turn) AS m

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
