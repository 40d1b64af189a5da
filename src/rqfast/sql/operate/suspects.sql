-- What workers read and write to count the crashes of a message (worker/claim/crashes.py).
--
-- A process that dies writes nothing. So the record is made the other way round. Each attempt that ends with a counted
-- retry saves its number in `retried`, and any other one was interrupted. From its first interruption on, a message
-- also saves each attempt that reaches a slot in `started`. settle_apply clears that.
--
-- The writes here are sent like statements of a user, so their parameter is a plain ?.

-- fragment: is_untouched
-- True for a message that no handler has returned to the queue. It may only have waited in a process that died.
retried IS NULL AND error IS NULL

-- name: pasts
-- parameters: seqs
-- For each of these claimed messages: its failures, its crashes, whether its last saved start has had no outcome, and
-- when it expires.
SELECT j.value,(
    SELECT json_array(
        ifnull(retried,0)-ifnull(forgiven,0)
        ,max(
            ifnull(crashes+(started>0 AND started<attempts),ifnull(crashes,0))
            ,ifnull(retried,0)-ifnull(forgiven,0)<attempts-1  -- The first interruption always counts.
        )
        ,started NOTNULL
        ,iif({is_untouched} AND NOT EXISTS(SELECT 1 FROM {steps} WHERE seq=j.value),expires*(expires<>{OVERDUE}),NULL)
    )
    FROM {messages} WHERE seq=j.value  -- A join could scan the table.
)
FROM json_each(:seqs) j

-- row: start
seq, token, crashes

-- name: starts_save
-- Note that handlers get these messages, which then no longer expire. The INSERT always conflicts, as in claim_heads.
INSERT INTO {messages}(seq,group_id,event,crashes)
SELECT value->>{start.seq},'','',value->>{start.crashes} FROM json_each(?)
WHERE (SELECT locked_by FROM {messages} WHERE seq=value->>{start.seq})=value->>{start.token}
ON CONFLICT(seq) DO UPDATE SET started=attempts, crashes=excluded.crashes, expires=NULL, {keep_expiry}

-- row: row_past
name, failures, crashes, state

-- name: row_pasts
-- parameters: names
-- What is stored about these rows of user tables, or NULL.
SELECT j.value,(SELECT json_array(failures,crashes,state) FROM {crashed} WHERE name=j.value) FROM json_each(:names) j

-- name: row_pasts_save
REPLACE INTO {crashed}(name,failures,crashes,state,at)
SELECT value->>{row_past.name},value->>{row_past.failures},value->>{row_past.crashes},value->>{row_past.state},{t}
FROM json_each(?)

-- name: row_past_delete
-- The same transaction finishes the row.
DELETE FROM {crashed} WHERE name={unwrap(?)}
