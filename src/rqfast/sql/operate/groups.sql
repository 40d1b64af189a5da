-- Pages of groups, in several orders. `listed` (states.sql) has a row for each group.
--
-- parameters: now, state, after_key, after_group, count, bounds, pauses

-- fragment: state_of
-- The state that an operator sees for a group.
CASE
    WHEN paused THEN 'paused'
    WHEN until>={look_at} THEN iif(token={PARKED},'retrying','running')
    WHEN due>{look_at} OR {reached_by(group_id)} NOTNULL THEN 'delayed'
    ELSE 'ready'
END

-- fragment: in_state
(:state IS NULL OR state=:state OR state='retrying' AND :state=iif(sleeping,'sleeping','failing'))

-- fragment: with_details
-- short: page=p
-- The groups of the query {x}, which has their id, their sort key and their state.
{with_reached(lim.upto>:bounds->>{bounds.first} AND lim.prefix<:bounds->>{bounds.end})}
,{paused_prefixes}, {listed(OR {in_pause(g)})}
SELECT s.group_id,page.state,max(s.priority,0),s.depth,s.seq,s.attempts,s.at,s.due,s.token,s.until,{look_at}
    ,reached.prefix,reached.free_at,s.sleeping
FROM ({x}) page
CROSS JOIN listed s ON s.group_id=page.id
LEFT JOIN reached ON reached.prefix=iif(page.state='delayed' AND s.due<={look_at},{reached_by(page.id)},NULL)
ORDER BY page.key,page.id

-- fragment: groups_page
-- {x} is the sort key. Every group within the bounds is read.
{with_details(
    SELECT group_id AS id, {x} AS key, {state_of} AS state FROM listed
    WHERE group_id>=:bounds->>{bounds.first} AND group_id<:bounds->>{bounds.end} AND {in_state}
        AND (:after_group IS NULL OR (key,id)>(
            -- If the caller does not know the key of that group, use its current one.
            coalesce(:after_key,(SELECT {x} FROM listed WHERE group_id={unwrap(:after_group)}))
            ,{unwrap(:after_group)}
        ))
    ORDER BY key,id LIMIT :count
)}

-- name: groups_oldest
-- Empty groups come last.
{groups_page(coalesce(seq,9223372036854775807))}

-- name: groups_depth
{groups_page(-depth)}

-- name: groups_attempts
{groups_page(-coalesce(attempts,0))}

-- name: groups_name
-- This follows the index, and ends with the page.
{with_details(
    SELECT group_id AS id, 0 AS key, {state_of} AS state FROM listed
    WHERE group_id>=max(:bounds->>{bounds.first},ifnull({unwrap(:after_group)},''))
        AND group_id<:bounds->>{bounds.end} AND group_id IS NOT {unwrap(:after_group)} AND {in_state}
    ORDER BY id LIMIT :count
)}

-- name: groups_blocked
-- Paused and failing groups first, each part by age. The highest bit marks the others. ~(3<<62) is the largest seq.
{groups_page(((paused OR token={PARKED} AND until>=:now AND NOT sleeping) IS NOT 1)<<62|ifnull(seq,~(3<<62)))}

-- name: group_there
-- parameters: group
-- Check that the group before the page exists.
SELECT count(*) FROM {groups} INDEXED BY {g_key} WHERE group_id={unwrap(:group)}

-- fragment: left_in
-- parameters: now, min_priority, bounds
-- The messages of the groups for which {x} is true, by the state of their group.
{with_reached(1)}, {listed}
SELECT iif(state='delayed' AND due<={look_at},'limited',state),sum(depth)
FROM (SELECT {state_of} AS state,due,depth FROM listed WHERE {x} AND priority>=:min_priority)
GROUP BY 1

-- name: groups_left_list
-- parameters: now, min_priority, bounds
-- What a burst has left. Here, :bounds is a list of groups.
{left_in(group_id IN (SELECT value FROM json_each(:bounds)))}

-- name: groups_left_prefix
-- parameters: now, min_priority, bounds
{left_in(group_id>=:bounds->>{bounds.first} AND group_id<:bounds->>{bounds.end})}
