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
            lim.running NOTNULL AND (SELECT count(*) {running_now})>=lim.running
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
FROM {occupied} r WHERE r.id>=lim.prefix AND r.id<lim.upto AND r.until>=:now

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

-- fragment: locked
-- The ids of the groups that have a live lease or a parked message. {x} can add a condition for group_id.
SELECT group_id FROM {leases} WHERE lease_end>={look_at} {x} UNION ALL SELECT group_id FROM {parked_at({look_at})} {x}

-- fragment: sleeps
-- True if `ctx.sleep` has parked message {x}, and not a failure. The step of a sleep ends exactly with the parking.
CASE WHEN {x}.parked_until>={look_at} THEN EXISTS(
    SELECT 1 FROM {steps} WHERE seq={x}.seq AND result IS NULL AND done_at={x}.parked_until
) ELSE 0 END

-- fragment: depth_of
(SELECT count(*) FROM {places} k WHERE k.group_id={x})

-- fragment: listed
-- Each group with its first message, and with its lease or the parking that ends later. A parking has no token. {x} can
-- add a reason why group g is paused.
listed(group_id,priority,paused,depth,seq,attempts,at,due,token,until,parked_seq,sleeping) AS NOT MATERIALIZED (
    SELECT g.group_id,priority,paused OR (SELECT paused FROM {state}) {x},{depth_of(g.group_id)},head
        ,ifnull((SELECT attempts FROM {notes} WHERE seq=head),0)+(head=leased IS 1)
        ,(SELECT published_at FROM {messages} WHERE seq=head),head_due
        ,iif(parked.seq,NULL,token),ifnull(parked.parked_until,lease_end),parked.seq,{sleeps(parked)}
    FROM {groups} g LEFT JOIN {notes} parked ON parked.seq=(
        SELECT seq FROM {parked_at(ifnull(lease_end,0))} AND group_id=g.group_id ORDER BY parked_until DESC,seq DESC
    )
)
