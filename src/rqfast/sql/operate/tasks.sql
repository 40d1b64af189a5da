-- The order of tasks that run at a time of day. The adapters send these like statements of a user.
--
-- Such a task is published with a delay, because the queue's clock need not show the time of day. The due time then
-- depends on the clock of the client, and on how long the request takes. The header `run_after` has the time itself.

-- fragment: MAX_CLOCK_ERROR
-- By how many seconds the due times for one time of day can differ. It limits how many messages task_follow reads.
600

-- fragment: run_after
{x}.headers->>'run_after'

-- name: task_follow
-- short: task=m earlier=k earlier_due=d
-- The same transaction has published a task. Move it behind the tasks of its group with the same time or an earlier
-- one, if it has passed any. Then seq orders them. The parameters are its key, its group, and the rank of
-- delayed tasks.
--
-- The task only moves back, so next_timer may become too early, but never late.
INSERT INTO {moving}
SELECT seq,group_id,rank,earlier_due,earlier_due-due FROM (
    SELECT seq,group_id,delayed.rank,due,(
        SELECT max(earlier.due,task.due) FROM {queued} earlier
        WHERE earlier.group_id=task.group_id AND earlier.rank=delayed.rank
            -- With a smaller rank, the task has also passed those that were due before it.
            AND earlier.due>iif(task.rank=delayed.rank,task.due,0) AND earlier.due<task.due+{MAX_CLOCK_ERROR}
            AND +earlier.seq<task.seq AND {run_after(earlier)}<={run_after(task)}
            AND (earlier.attempts=0 OR earlier.due<={t})  -- A task that has deferred itself lets others pass.
        ORDER BY earlier.due DESC LIMIT 1
    ) AS earlier_due
    FROM (
        SELECT * FROM {queued} WHERE (group_id,rank,due,seq)=(
            -- With max(), SQLite takes the other columns from the same row.
            SELECT group_id,rank,due,max(seq) FROM {places} INDEXED BY {p_key} WHERE "key"=? AND group_id=?
        )
    ) task
    CROSS JOIN (SELECT ? AS rank) delayed
    WHERE ifnull(token,parked_until) IS NULL
)
WHERE earlier_due NOTNULL

-- name: task_is_waiting
-- Whether a group has a task with this time or an earlier one.
SELECT EXISTS(SELECT 1 FROM {queued} m WHERE m.group_id=? AND {run_after(m)}<=?)
