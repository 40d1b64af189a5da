-- What all reads share, so that they agree on the state of a group.
--
-- A group waits for a limit if it would be ready, and one of its limits has no free place at the time of the read.
-- The lines of queue/lines.sql cannot tell that, because only claims update them. These fragments are not views,
-- because they need the time of the read.

-- fragment: with_reached
-- The limits lim with the condition {x} that have no free place, as `reached`. They are computed once for a statement,
-- and only if it needs them. `free_at` is when a place is free if no lease is settled or extended.
WITH counted AS MATERIALIZED (
    SELECT prefix,upto,max(
        iif(
            lim.running NOTNULL AND (SELECT count(DISTINCT r.id) {running_now})>=lim.running
            ,(SELECT min(r.until) {running_now})
            ,0
        )
        ,ifnull((
            -- The log is numbered, so two of its rows give the count.
            SELECT iif((SELECT c.number {last_claim(lim)})-c.number+1>=lim.claims,c.at+lim.seconds,0) {claimed_now}
            ORDER BY c.at,c.number LIMIT 1
        ),0)
    ) AS ends
    FROM {limits} lim WHERE {x}
), reached AS MATERIALIZED (SELECT prefix, upto, ends+0.001 AS free_at FROM counted WHERE ends>0)

-- fragment: running_now
FROM {leased} r WHERE r.id>=lim.prefix AND r.id<lim.upto AND r.until>=:now

-- fragment: claimed_now
FROM {limit_claims} c WHERE c.prefix=lim.prefix AND c.at>{look_at}-lim.seconds

-- fragment: reached_by
-- The prefix of the narrowest reached limit of the group {x}, or NULL. Without limits, this is one test of a constant.
CASE WHEN EXISTS(SELECT 1 FROM {limit_sizes}) THEN (
    SELECT max(substr({x},1,size)) FROM {limit_sizes} WHERE substr({x},1,size) IN (SELECT prefix FROM reached)
) END

-- fragment: is_marked
-- Group g may be ready, or waits in a line.
(g.ready_at<={look_at} OR g.ready_at={LIMITED})

-- fragment: unheld
-- Group g is ready if its first message is due, and its limits and the pause of the queue allow it.
{is_marked} AND g.paused=0 AND NOT {live({look_at})}

-- fragment: sleeps
-- True if `ctx.sleep` has parked message {x}, and not a failure. The step of a sleep ends exactly with the parking.
CASE WHEN {x}.locked_by={PARKED} AND {x}.lock_expiry>={look_at} THEN EXISTS(
    SELECT 1 FROM {steps} WHERE seq={x}.seq AND result IS NULL AND done_at={x}.lock_expiry
) ELSE 0 END

-- fragment: listed
-- Each group with its first message and its lock. {x} can add a reason why group g is paused.
listed(group_id,priority,paused,depth,seq,attempts,at,due,token,until,sleeping) AS NOT MATERIALIZED (
    SELECT g.group_id,priority,paused OR (SELECT paused FROM {state}) {x}
        ,(SELECT count(*) FROM {messages} WHERE group_id=g.group_id)
        ,h.seq,h.attempts,h.published_at,h.due,locked.locked_by,locked.lock_expiry,{sleeps(locked)}
    FROM {groups} g
    LEFT JOIN {messages} h ON h.seq=(SELECT k.seq {head})
    LEFT JOIN {messages} locked ON locked.seq=(
        -- The message whose lock ends last, even if it has expired.
        SELECT seq FROM {messages} INDEXED BY {m_lock}
        WHERE group_id=g.group_id AND locked_by IS NOT NULL
        ORDER BY lock_expiry DESC,seq DESC
    )
)
