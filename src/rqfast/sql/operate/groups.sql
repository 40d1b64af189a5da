-- Pages of groups, by name or in another order. `listed` (states.sql) has a row for each group. Usually few groups are
-- running, retrying or paused, so each of these states has its own statements, which begin at an index.
--
-- parameters: now, state, after_key, after_group, count, bounds, pauses, order, marked

-- fragment: state_of
-- The state that an operator sees for a group.
CASE
    WHEN paused THEN 'paused'
    WHEN until>={look_at} THEN iif(token IS NULL,'retrying','running')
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

-- fragment: sort_key
CASE :order
    WHEN 'oldest' THEN ifnull(seq,9223372036854775807)  -- Empty groups come last.
    WHEN 'depth' THEN -depth
    WHEN 'attempts' THEN -attempts
    -- Paused and failing groups first, each part by age. The highest bit marks the others. ~(3<<62) is the largest seq.
    ELSE ((paused OR token IS NULL AND until>=:now AND NOT sleeping) IS NOT 1)<<62|ifnull(seq,~(3<<62))
END

-- fragment: page_size
-- A pause of the queue or of a subscription leaves no mark in a group's row. So for the state 'paused', two statements
-- are sent, and one returns nothing. :marked is true for the one that reads only the marked groups.
:count*(:state IS NOT 'paused' OR :marked=(:pauses IS NULL AND {going}))

-- fragment: sorted
-- A page of the query {x}, which has rows of `listed` with their id. It reads all of them within the bounds.
{with_details(
    SELECT id, {sort_key} AS key, {state_of} AS state FROM ({x})
    WHERE id>=:bounds->>{bounds.first} AND id<:bounds->>{bounds.end} AND {in_state}
        AND (:after_group IS NULL OR (key,id)>(
            -- If the caller does not know the key of that group, use its current one.
            coalesce(:after_key,(SELECT {sort_key} FROM listed WHERE group_id={unwrap(:after_group)}))
            ,{unwrap(:after_group)}
        ))
    ORDER BY key,id LIMIT {page_size}
)}

-- fragment: by_name
-- This follows the index of {x}, and ends with the page.
{with_details(
    SELECT id, 0 AS key, {state_of} AS state FROM ({x})
    WHERE id>=max(:bounds->>{bounds.first},ifnull({unwrap(:after_group)},''))
        AND id<:bounds->>{bounds.end} AND id IS NOT {unwrap(:after_group)} AND {in_state}
    ORDER BY id LIMIT {page_size}
)}

-- fragment: found_in
SELECT c.group_id AS id,l.* FROM {x} CROSS JOIN listed l ON l.group_id=c.group_id

-- fragment: all_groups
SELECT group_id AS id,* FROM listed

-- fragment: running_groups
{found_in({groups} c INDEXED BY {g_running})} WHERE c.lease_end>={look_at}

-- fragment: retrying_groups
{found_in({notes} c INDEXED BY {n_parked})} WHERE c.parked_until>={look_at} AND c.seq=+parked_seq

-- fragment: paused_groups
{found_in({groups} c INDEXED BY {g_paused})} WHERE c.paused=1

-- name: groups_all_sorted
{sorted({all_groups})}

-- name: groups_all_by_name
{by_name({all_groups})}

-- name: groups_running_sorted
{sorted({running_groups})}

-- name: groups_running_by_name
{by_name({running_groups})}

-- name: groups_retrying_sorted
{sorted({retrying_groups})}

-- name: groups_retrying_by_name
{by_name({retrying_groups})}

-- name: groups_paused_sorted
{sorted({paused_groups})}

-- name: groups_paused_by_name
{by_name({paused_groups})}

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
