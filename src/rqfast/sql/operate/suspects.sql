-- What workers read and write to count the crashes of a message (worker/claim/crashes.py).
--
-- A process that dies writes nothing. So the record is made the other way round. Each attempt that ends with a counted
-- retry is one of its `failures`, and any other one was interrupted. From its first interruption on, a message
-- also saves each attempt that reaches a slot in `started`. giving_back_do clears that.
--
-- The writes here are sent like statements of a user, so their parameter is a plain ?.

-- fragment: is_untouched
-- True for a message that no handler has returned to the queue. It may only have waited in a process that died.
failures=0 AND error IS NULL

-- name: pasts
-- parameters: seqs
-- For each of these claimed messages: its failures, its crashes, whether its last saved start has had no outcome, and
-- when it expires. `attempts` counts only the earlier ones.
SELECT j.value,iif((SELECT 1 FROM {messages} WHERE seq=j.value),json_array(
    ifnull(failures,0)
    ,ifnull(max(
        crashes+(started BETWEEN 1 AND attempts IS 1)
        ,failures<attempts  -- The first interruption always counts.
    ),0)
    ,started NOTNULL
    ,iif({is_untouched} AND NOT EXISTS(SELECT 1 FROM {steps} WHERE seq=j.value),expires*(expires<>{OVERDUE}),NULL)
),NULL)
FROM json_each(:seqs) j LEFT JOIN {notes} n ON n.seq=j.value

-- row: start
seq, token, crashes

-- name: starts_save
-- Note that handlers get these messages, which then no longer expire.
INSERT INTO {notes}(seq,group_id,crashes,started)
SELECT value->>{start.seq},(SELECT group_id FROM {messages} WHERE seq=value->>{start.seq}),value->>{start.crashes},1
FROM json_each(?) WHERE (SELECT token FROM {queued} WHERE {has_seq(value->>{start.seq})})=value->>{start.token}
ON CONFLICT(seq) DO UPDATE SET started=attempts+1, crashes=excluded.crashes, expires=NULL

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
