-- A message can wait in a client when its time ends: in a run, with claim_ahead or with prefetch. The database cannot
-- know whether a handler has it. So run_timers only marks it, and it expires if it comes back without an attempt.
-- If the client dies, the next worker finds the mark (operate/suspects.sql).

-- fragment: OVERDUE
-- The `expires` of such a message. It is a date that all clients can show, and that no timer reaches.
32e9

-- name: returned_expire
-- parameters: rows
-- After settle_back. The marked messages that these settlements have unclaimed become dead letters.
INSERT INTO {burying} SELECT seq,'expired',error FROM {expiring}
WHERE expires={OVERDUE} AND +group_id IN (SELECT value->>{settle.group} FROM json_each(:rows)) AND NOT was_claimed
