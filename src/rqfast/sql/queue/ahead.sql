-- Limits the bytes that a worker gets when it claims ahead. The worker only knows the size of earlier events, and 500
-- large ones in one reply would exhaust its memory and that of the server.
--
-- These statements run between the choice of the groups and claim_heads (claim.sql).
--
-- parameters: size, visibility, large, token

-- fragment: event_size
-- The bytes of an event once it is unpacked. A compressed one begins with "zstd:SIZE:" (core/json/compression.pxi).
-- Even for a damaged one, the result is an integer and not negative.
iif(event GLOB 'z*',abs(substr(event,6,8)|0),length(CAST(event AS BLOB)))

-- fragment: surplus
-- The groups just claimed whose head is larger than :size, as id, without the oldest :large of them. {x} is the
-- LIMIT, and -1 means all.
SELECT group_id AS id FROM {just_claimed} AND (SELECT {event_size} FROM {messages} WHERE seq=head)>:size
ORDER BY head LIMIT {x} OFFSET :large+0

-- name: claim_surplus_refund
-- Like limit_refund. A queue without rates reads nothing here.
INSERT INTO {refunding}(prefix,at,count)
SELECT l.prefix,{t},count(*) FROM ({surplus(-EXISTS(SELECT 1 FROM {limit_claims}))}) CROSS JOIN {limits_of(id)}
WHERE l.claims IS NOT NULL
GROUP BY 1

-- name: claim_surplus
-- Make these groups claimable again. They go before all others, as after turn_refund.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET {no_lease},ready_at=0,{go_first} WHERE group_id IN ({surplus(-1)})
