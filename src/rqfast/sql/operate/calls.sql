-- What all operating calls share. Each "operation" in this folder lists the statements of one call, in their order.
-- The core sends operate_forget and operate_outcome after them.
--
-- A call that changes many rows runs in steps, each in its own transaction. A step first saves its plan in the lane's
-- row. Later statements follow it, so a result can be read after a lost reply:
--   done    the number of rows that this step changes
--   picked  a JSON list of their groups, or of the seqs of the rows that return to the queue
--   upto    where this step ends, or NULL if it is the last one
--   base    the seq or the time at which the call began. It leaves later rows alone.
--
-- All statements of an operation get the same parameters (`AdminOperation._parameters` in core/calls/admin.pxi):
--   1  the lane
--   2  a JSON list of groups, or of whatever else the call is about
--   3  a seq, or a JSON list of seqs
--   4  the upto of the last step, or the lowest of these seqs
--   5  the base of the last step (NULL in the first one), or the highest of these seqs
--   6  the maximum number of rows in this step
--
-- parameters: lane

-- fragment: picked
-- The list that this step saved, as a table.
json_each({noted(picked)})

-- name: operate_ready
INSERT INTO {refreshing} SELECT value FROM {picked}

-- name: operate_drain
{drain}

-- name: operate_forget
-- Clear the saved list. It may be long and is not needed again.
UPDATE {lane} SET picked=NULL WHERE lane=:lane

-- name: operate_outcome
-- Undo operate_removes. Return the number of rows, and what the next step needs.
UPDATE {state} SET removing=0 RETURNING {noted(n)},{noted(base)},{noted(done)},{noted(upto)},t,{work_hint}

-- name: operate_outcome_again
-- The same, read after a lost reply.
SELECT n,base,done,upto,{t},{work_hint} FROM {lane} WHERE lane=:lane
