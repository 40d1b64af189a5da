-- Reads for claims that wait. Each returns whether a claim would find work, when to poll again, and the queue's time.

-- name: ranges_with_groups
-- parameters: all_bounds
-- Before a poll for many claims. The positions of the ranges that have any group. Here, `end` is included.
SELECT j.key FROM json_each(:all_bounds) j WHERE (
    SELECT 1 FROM {groups} g INDEXED BY {g_key}
    WHERE g.group_id BETWEEN j.value->>{bounds.first} AND j.value->>{bounds.end}
    ORDER BY group_id LIMIT 1
)

-- fragment: now
-- {look_at} for a statement that reads from {state}. rqlite compiles every poll, and each subquery makes that slower.
max(:now,t)

-- fragment: claimable_at
-- The claim's own test of group g at the time {x}.
g.priority>=:min_priority AND {claimable({x})}

-- fragment: look_again
-- When to poll again: when the next group is ready, which is {x}, or at the next timer or line. 0 if a timer is due.
-- NULL if there is none of them.
iif(next_timer<={now},0,nullif(min(ifnull(next_timer,{NEVER}),ifnull({x},{NEVER}),ifnull((
    -- A place may be held for this claim at any moment.
    SELECT min(again,{now}+{HOLD}/2) FROM {limits} INDEXED BY {l_again} WHERE again>{now}
    ORDER BY again LIMIT 1
),{NEVER})),{NEVER}))

-- fragment: lines_need_claim
-- True if a line within the prefix {x} is due, or if the claim must ask for its first group.
EXISTS(
    SELECT 1 FROM {limits} l INDEXED BY {l_again}
    WHERE l.again<={now} AND substr(l.prefix,1,length({x}))={x}
        AND (SELECT max(priority) {in_line(l.prefix)})>=:min_priority
) OR EXISTS(SELECT 1 FROM {groups} INDEXED BY {g_asked} WHERE {was_passed({x})})

-- fragment: waiter_needs_claim
-- True if the claim must ask for a waiting group, or if one of the group's lines is due.
(
    ifnull(asked,0)<={now}+{HOLD}/2
    OR EXISTS(SELECT 1 FROM {limits_of(group_id)} WHERE l.again<={now})
)

-- fragment: prefix_needs_claim
-- The same for the first waiting group of a prefix. {x} finds its groups in the line of limit o.
{lines_need_claim({prefix})} OR ifnull((
    SELECT {waiter_needs_claim} FROM {groups} INDEXED BY {g_key}
    -- With a plain 1 and statistics of one group, SQLite 3.54 would scan the table.
    WHERE group_id IN (SELECT (SELECT group_id {x} LIMIT 1+0) {lines_around({prefix})})
    ORDER BY {line_order} LIMIT 1
),0)

-- fragment: many_came_due
-- True if claims should wake groups, whatever their priority. Else each poll would read all that have a lower one.
(
    SELECT 1 FROM {groups} INDEXED BY {g_due} WHERE ready_at<>0 AND ready_at<={now}
    ORDER BY ready_at LIMIT 1 OFFSET 300
)

-- fragment: look_through
-- Poll all groups. {x} finds those that are marked claimable.
SELECT
    {going} AND (
        EXISTS(SELECT 1 FROM {groups} g {x} AND {claimable_at({now})})
        -- A group that wake_due would make claimable.
        OR iif(:min_priority>0 AND {many_came_due},1,EXISTS(
            SELECT 1 FROM {groups} g INDEXED BY {g_due}
            WHERE g.ready_at<>0 AND g.ready_at<={now} AND {claimable_at({now})}
        ))
        OR {lines_need_claim('')}
    ),
    {look_again((
        SELECT min(ready_at) FROM {groups} INDEXED BY {g_due}
        WHERE ready_at<>0 AND ready_at>{now} AND ready_at<{LIMITED}
    ))},
    t
FROM {state}

-- name: look
-- parameters: now, min_priority
-- For all priorities.
{look_through(INDEXED BY {g_ready} WHERE g.ready_at=0)}

-- name: look_high
-- parameters: now, min_priority
-- For priorities from 1 on. The index skips all other groups.
{look_through(INDEXED BY {g_pri} WHERE g.ready_at=0 AND g.priority<>0)}

-- fragment: any_among
-- True if one of the groups g for which {x} is true can be claimed.
EXISTS(
    SELECT 1 FROM {groups} g INDEXED BY {g_key} WHERE {x} AND g.ready_at<={now} AND {claimable_at({now})}
)

-- fragment: next_among
{look_again((
    SELECT min(g.ready_at) FROM {groups} g INDEXED BY {g_key}
    WHERE {x} AND g.ready_at>{now} AND g.ready_at<{LIMITED}
))}

-- fragment: in_list
g.group_id IN (SELECT value FROM json_each(:groups))

-- name: look_list
-- parameters: now, min_priority, groups
SELECT
    {going} AND (
        {any_among({in_list})} OR EXISTS(SELECT 1 FROM {waiting_in_list} WHERE position=1 AND {waiter_needs_claim})
    ),
    {next_among({in_list})},
    t
FROM {state}

-- fragment: in_range
g.group_id>={prefix} AND g.group_id<:bounds->>{bounds.end}

-- name: look_prefix
-- parameters: now, min_priority, bounds
SELECT
    {going} AND ({any_among({in_range})} OR {prefix_needs_claim({waiting_in_range(o.prefix)})}),
    {next_among({in_range})},
    t
FROM {state}

-- fragment: any_indexed
-- True if a group of the prefix for which {x} is true can be claimed. {x} ends with the order of the index. Without
-- it, SQLite 3.50 scans the table if the statistics show few groups, and EXISTS would drop the order.
(SELECT 1 FROM {groups} g WHERE {has_prefix(g.group_id)} AND {claimable_at({now})} AND {x} LIMIT 1) NOTNULL

-- fragment: look_by_index
-- Poll a prefix that has an index. {x} is true if one of its groups can be claimed.
SELECT
    {going} AND ({x} OR {prefix_needs_claim({waiting_in_index(o.prefix)})}),
    {look_again((
        SELECT ready_at FROM {groups}
        WHERE {has_prefix(group_id)} AND ready_at+0>{now} AND ready_at+0<{LIMITED}
        ORDER BY ready_at+0 LIMIT 1
    ))},
    t
FROM {state}

-- name: look_indexed
-- parameters: now, min_priority, bounds
{look_by_index({any_indexed(ready_at+0<={now} ORDER BY ready_at+0)})}

-- name: look_indexed_high
-- parameters: now, min_priority, bounds
{look_by_index(
    {any_indexed(priority<>0 AND {line_or_time}=0 ORDER BY priority DESC)}
    OR {any_indexed(priority<>0 AND {line_or_time}>0 AND {line_or_time}<={now} ORDER BY {line_or_time})}
)}
