-- What workers read and write to find the message that crashes a process (worker/suspects.py).
--
-- A process that dies writes nothing. So the record is made the other way round: each attempt that ends in time saves
-- its number in `retried`, or removes the message. Whatever resets `attempts` also resets `retried`.

-- name: interrupted
-- parameters: seqs
-- Those of these claimed messages whose previous attempt ended without an outcome.
SELECT j.value FROM json_each(:seqs) j
WHERE (SELECT ifnull(m.retried,0)<>m.attempts-1 FROM {messages} m WHERE m.seq=j.value)  -- A join could scan the table.

-- name: trial_begin
-- Note that an attempt runs alone. The writes here are sent like statements of a user, so their parameter is a plain ?.
INSERT OR REPLACE INTO {trials}(attempt,at) VALUES(?,{t})

-- name: trial_end
-- The attempt has ended, or other messages run next to it.
DELETE FROM {trials} WHERE attempt=?

-- name: trials_found
-- parameters: attempts
-- Those of these interrupted attempts that ran alone.
SELECT j.value FROM json_each(:attempts) j WHERE (SELECT 1 FROM {trials} k WHERE k.attempt=j.value)
