-- A message can wait in a client when its time ends: in a run, with claim_ahead or with prefetch. The database cannot
-- know whether a handler has it. So run_timers only marks it, and it expires if it comes back without an attempt.
-- If the client dies, the next worker finds the mark (operate/suspects.sql).

-- fragment: OVERDUE
-- The `expires` of such a message. It is a date that all clients can show, and that no timer reaches.
32e9

-- fragment: keep_expiry
-- Each statement that clears or marks `expires` also sets this.
valid_until=ifnull(valid_until,expires)

-- fragment: returned_late
-- The marked messages that these settlements have unclaimed.
{messages} INDEXED BY {m_expires}
WHERE expires={OVERDUE} AND attempts=0 AND group_id IN (SELECT value->>{settle.group} FROM json_each(:rows))

-- name: returned_expire
-- parameters: rows
-- After settle_apply. They become dead letters.
INSERT INTO {dead}({fields()},attempts,due,priority,reason,error,died_at)
SELECT {fields()},0,due,{claimed_priority},'expired',error,{t} FROM {returned_late}

-- name: returned_delete
-- parameters: rows
DELETE FROM {returned_late}
