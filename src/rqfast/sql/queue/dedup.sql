-- Dedup ids. Each points to the seq of the first message that had it. :rows is the same as in publish.sql.

-- fragment: expired_ids
-- The ids that are free at {x}, oldest first.
SELECT d.id FROM {dedup} d INDEXED BY {d_until} WHERE d.until<={x} ORDER BY d.until,d.id

-- fragment: delete_ids
DELETE FROM {dedup} WHERE id IN ({x})

-- name: dedup_prune
-- parameters: new_rows
-- Delete more expired ids than the request can add, but few enough for a short transaction.
{delete_ids({expired_ids({t})} LIMIT max({PRUNE_STEP},2*:new_rows))}

-- name: dedup_take
-- parameters: rows, lane, window
-- Point each new id to the seq of its row.
INSERT INTO {dedup}(id,seq,until)
SELECT value->>{publish.dedup_id},{first_seq}+key,{t}+:window
FROM json_each(:rows)
WHERE value->>{publish.dedup_id} IS NOT NULL AND {kept}
ON CONFLICT(id) DO UPDATE SET seq=excluded.seq, until=excluded.until
    WHERE {dedup}.until<={t}  -- A known id keeps its first seq until it expires.

-- name: dedup_guard
-- parameters: rows, lane, new_ids
-- Roll back if one of :new_ids was known. The user's statements were then committed with its first publish.
UPDATE {lane} SET n=NULL  -- NOT NULL fails.
WHERE lane=:lane AND EXISTS(
    SELECT 1 FROM json_each(:rows) j
    WHERE j.value->>{publish.dedup_id} IN (SELECT value FROM json_each(:new_ids))
        AND (SELECT d.seq FROM {dedup} d WHERE d.id=j.value->>{publish.dedup_id})<>base+1+j.key
)

-- name: dedup_known
-- parameters: ids
-- The known ids with their seqs, read after dedup_guard failed.
SELECT id, seq FROM {dedup} WHERE id IN (SELECT value FROM json_each(:ids))

-- fragment: seqs_of_ids
-- A JSON object that maps the position of each row with a dedup id to the seq of that id. ("key" is quoted, or rqlite
-- v8 would not recognize RETURNING.)
SELECT json_group_object("key",(SELECT d.seq FROM {dedup} d WHERE d.id=value->>{publish.dedup_id}))
FROM json_each(:rows)
WHERE value->>{publish.dedup_id} IS NOT NULL

-- name: dedup_seqs
-- parameters: rows
-- After the publishes. Return the seqs of messages that may have been published before.
UPDATE {state} SET turn=turn  -- This changes nothing, but /db/execute returns rows only for RETURNING.
RETURNING ({seqs_of_ids})

-- name: dedup_seqs_again
-- parameters: rows
-- The same, read after a lost reply.
{seqs_of_ids}
