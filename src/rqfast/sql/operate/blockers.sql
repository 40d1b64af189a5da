-- Why groups wait, and which of them block the most messages.

-- row: selection
first, end, min_priority

-- name: groups_unserved_in
-- parameters: now, names, prefixes, count, ranges, pauses
-- short: chosen=c least=p part=r
-- The largest ready groups that no subscription matches, each with the number of all. It reads only the groups in
-- :ranges, a list of bounds. In :names, the digit of a priority comes before each name.
WITH chosen(low,high,least) AS MATERIALIZED (
    SELECT value->>{selection.first},value->>{selection.end},value->>{selection.min_priority} FROM json_each(:prefixes)
), {paused_prefixes}
SELECT g.group_id,count(*) OVER () FROM json_each(:ranges) part CROSS JOIN {groups} g INDEXED BY {g_key}
WHERE g.group_id>=part.value->>{bounds.first} AND g.group_id<part.value->>{bounds.end}
    AND max(g.priority,0)||g.group_id NOT IN (SELECT value FROM json_each(:names))
    AND NOT EXISTS(SELECT 1 FROM chosen WHERE g.group_id>=low AND g.group_id<high AND max(g.priority,0)>=least)
    AND NOT {in_pause(g)} AND {is_ready}
ORDER BY {depth_of(g.group_id)} DESC,g.group_id LIMIT :count

-- name: groups_held_up
-- parameters: now, names, count
-- The largest of the groups that are paused, fail, sleep or are in :names. It reads no ready or delayed group.
SELECT id FROM (
    SELECT group_id AS id FROM {groups} INDEXED BY {g_due} WHERE ready_at={PAUSED} AND ready_at<>0
    UNION
    SELECT group_id FROM {parked_at({look_at})}
        AND (NOT {sleeps({notes})} OR {depth_of({notes}.group_id)}>1)  -- A sleep only blocks the messages behind it.
    UNION
    -- A group that fails stays in the list during its next attempt.
    SELECT group_id FROM {groups} INDEXED BY {g_running}
    WHERE lease_end>={look_at} AND (SELECT attempts FROM {notes} WHERE seq=leased)>0
    UNION
    SELECT value FROM json_each(:names)
)
WHERE EXISTS(SELECT 1 FROM {places} k WHERE k.group_id=id)
ORDER BY {depth_of(id)} DESC,id LIMIT :count

-- name: paused_among
-- parameters: names
-- Those of these groups that are paused themselves, whether or not the queue is.
SELECT group_id FROM {groups} INDEXED BY {g_key} WHERE group_id IN (SELECT value FROM json_each(:names)) AND paused

-- name: queue_settings
-- Whether the queue is paused, and whether it keeps a history.
SELECT paused,keep IS NOT NULL FROM {state}
