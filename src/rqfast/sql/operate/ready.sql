-- Counts the groups that are ready or only wait for a limit, and finds the oldest. Testing each of a million groups
-- would take seconds.
--
-- A group is *marked* if its ready_at has come, or if it is in a line. Nearly all marked groups are ready. The others
-- have a live lock or a message that is not due. A sample of the groups gives a bound for the oldest one. So one scan
-- of an index finds all groups that need a test. If few groups are marked, they are all tested instead.

-- fragment: is_ready
-- Group g is ready, if its limits and the pause of the queue allow it.
{is_marked} AND {claimable({look_at})}

-- fragment: blocked
-- The groups that are not marked, as two ranges of an index. The lines are between them.
(SELECT {look_at} AS low,{LIMITED} AS high UNION ALL SELECT {LIMITED},2*{NEVER})
CROSS JOIN {groups} INDEXED BY {g_due} WHERE ready_at<>0 AND ready_at>low AND ready_at<high

-- fragment: sizes
-- One row with the numbers of messages and groups, and whether few groups are marked. More of them than messages mean
-- that someone has deleted messages by hand. As the outer loop of a join, this row decides whether the rest is read.
totals AS MATERIALIZED (
    SELECT (SELECT count(*) FROM {places}) AS all_messages,(SELECT count(*) FROM {groups}) AS all_groups
        ,(SELECT count(*) FROM {blocked}) AS blocked
),
sizes AS MATERIALIZED (
    SELECT *,all_groups-blocked<=max(1000,blocked/4) OR all_groups-blocked>all_messages AS are_few FROM totals
)

-- fragment: sampled_due
-- When the oldest of about 500 groups became ready. The steps vary, or they could meet only every other tenant.
-- {x} can add a condition for group g.
(
    WITH RECURSIVE probes(r) AS (
        SELECT min(rowid) FROM {groups}
        UNION ALL
        SELECT (SELECT min(rowid) FROM {groups} WHERE rowid>r+r*48271%2147483647%(SELECT all_groups/250+1 FROM sizes))
        FROM probes WHERE r IS NOT NULL
    )
    SELECT min(nullif(max(g.head_due,0),0)) FROM probes CROSS JOIN {groups} g NOT INDEXED ON g.rowid=r
    WHERE {reached_by(g.group_id)} IS NULL AND {is_ready} {x}
)

-- fragment: spans
-- Each reached limit with the number of its groups, and the prefix of the next wider reached limit.
spans AS MATERIALIZED (
    SELECT prefix,upto,(
        SELECT count(*) FROM {groups} g INDEXED BY {g_key} WHERE g.group_id>=prefix AND g.group_id<upto
    ) AS n,(
        SELECT max(substr(prefix,1,size)) FROM {limit_sizes}
        WHERE size<length(prefix) AND substr(prefix,1,size) IN (SELECT r.prefix FROM reached r)
    ) AS wider
    FROM sizes CROSS JOIN reached WHERE NOT are_few
)

-- fragment: is_unusual
-- Message k is not due, or older than {x}. Messages that harel has published have no time. The subquery computes the
-- time only once.
k.due NOT BETWEEN {x} AND (SELECT {look_at}) AND k.due>0

-- fragment: bound_due
(SELECT ifnull(due,{NEVER}) FROM bound)

-- fragment: ranges
-- The age does not matter under a reached limit, so these limits cut the names into ranges. This lacks the last one.
widest AS MATERIALIZED (SELECT prefix,upto FROM spans WHERE wider IS NULL),
ranges(low,high,oldest) AS MATERIALIZED (
    SELECT prefix,upto,0 FROM widest
    UNION ALL
    SELECT lag(upto,1,'') OVER (ORDER BY prefix),prefix,{bound_due} FROM widest
)

-- fragment: last_range
-- Where the last range starts. It has no end, which makes it faster.
(SELECT ifnull(max(upto),'') FROM widest)

-- fragment: unusual
-- The messages that are not due, and those older than `bound`.
{ranges},
unusual AS MATERIALIZED (
    SELECT k.group_id,k.due FROM ranges CROSS JOIN {places} k
    WHERE k.group_id>=low AND k.group_id<high AND {is_unusual(oldest)}
    UNION ALL
    SELECT k.group_id,k.due FROM bound CROSS JOIN {places} k
    WHERE k.group_id>={last_range} AND {is_unusual({bound_due})}
)

-- fragment: tally
-- For each reached limit, the sum of n is the number of groups that wait for it. For NULL, it is that of the ready
-- groups, and the lowest `due` is when the oldest became ready. {x} is a bound for that, or 0 if it is not needed.
{sizes}, {spans}, bound AS MATERIALIZED (SELECT {x} AS due FROM sizes WHERE NOT are_few), {unusual},
tally(limited_by,n,due) AS MATERIALIZED (
    {few_tested}
    -- Else begin with all groups, and move those of each reached limit to it.
    UNION ALL SELECT NULL,all_groups-blocked*NOT EXISTS(SELECT 1 FROM spans),due FROM bound,sizes
    UNION ALL SELECT prefix,n,NULL FROM spans
    UNION ALL SELECT wider,-n,NULL FROM spans
    -- Remove the blocked ones. Without a reached limit, their number was enough.
    UNION ALL SELECT {reached_by(group_id)},-1,NULL FROM (SELECT 0 FROM spans LIMIT 1) CROSS JOIN {blocked}
    UNION ALL {unusual_tested}
)

-- fragment: few_tested
SELECT {reached_by(g.group_id)},1,g.head_due FROM sizes CROSS JOIN {groups} g NOT INDEXED
WHERE are_few AND {is_ready} AND EXISTS(SELECT 1 FROM {places} WHERE group_id=g.group_id)

-- fragment: unusual_tested
-- Remove the groups that are marked too early, and note the age of old ones. {x} can add a condition for group g.
SELECT limited_by,-(due IS NULL),due FROM (
    SELECT {reached_by(g.group_id)} AS limited_by,iif({is_ready},g.head_due,NULL) AS due
    FROM sizes CROSS JOIN {groups} g INDEXED BY {g_key}
    WHERE NOT are_few AND {is_marked} {x} AND g.group_id IN (
        SELECT group_id FROM unusual
        UNION ALL
        {locked}
    )
)
