-- Which groups in a line have a worker. A claim for some of a limit's groups asks for the first ones that it could
-- take. A free place is then held for them, and the groups before them that nobody asks for delay nobody.
--
-- `asked` is the time until which a group is asked for. It is NEVER as long as no place is held, so a claim that
-- waits for a full limit writes only once. The statements run between line_gather and line_open.

-- fragment: HOLD
-- How long a free place is held, in seconds. Waiting claims poll at least twice as often.
2.0

-- fragment: asked_for
FROM {groups} INDEXED BY {g_asked} WHERE asked IS NOT NULL AND asked>{t}

-- fragment: ask
-- Ask for the groups of the query {x}.
UPDATE {groups} INDEXED BY {g_key} SET asked={NEVER} WHERE group_id IN ({x})

-- fragment: waiting_in_range
-- The groups that a claim of a prefix wants from the line {x}, in order.
FROM {groups} INDEXED BY {g_key}
WHERE group_id>={prefix} AND group_id<:bounds->>{bounds.end} AND ready_at={LIMITED} AND waits_for={x}
    AND priority>=:min_priority
ORDER BY {line_order}

-- fragment: waiting_in_index
-- The same from the index g_ranked.
FROM {groups}
WHERE {has_prefix(group_id)} AND {line_or_time}=+{x} AND waits_for IS NOT NULL AND priority>=:min_priority
ORDER BY {line_order}

-- fragment: narrowest_line
(SELECT max(o.prefix) {lines_around({prefix})})

-- name: ask_prefix
-- parameters: count, min_priority, bounds
{ask(SELECT group_id {waiting_in_range({narrowest_line})} LIMIT :count)}

-- name: ask_indexed
-- parameters: count, min_priority, bounds
{ask(SELECT group_id {waiting_in_index({narrowest_line})} LIMIT :count)}

-- fragment: waiting_in_list
-- The waiting groups of a JSON list, each with its position among those that have the same narrowest line.
(
    SELECT group_id,asked,row_number() OVER (
        PARTITION BY (SELECT max(l.prefix) FROM {limits_of(group_id)} WHERE l.again IS NOT NULL) ORDER BY {line_order}
    ) AS position
    FROM {groups} INDEXED BY {g_key}
    WHERE group_id IN (SELECT value FROM json_each(:groups)) AND ready_at={LIMITED} AND priority>=:min_priority
)

-- name: ask_list
-- parameters: count, min_priority, groups
{ask(SELECT group_id FROM {waiting_in_list} WHERE position<=:count)}

-- fragment: PASSED
-- The `asked` of a group that was first in line while claims asked only for groups behind it.
0

-- fragment: was_passed
-- True for such a group with the prefix {x}, if it has not got a place.
asked={PASSED} AND ready_at={LIMITED} AND substr(group_id,1,length({x}))={x} AND priority>=:min_priority

-- name: ask_passed
-- parameters: min_priority, bounds
-- A claim for all groups of a limit takes the first in line. It must ask only if other claims have passed that group.
UPDATE {groups} INDEXED BY {g_asked} SET asked={NEVER} WHERE {was_passed({prefix})}

-- name: ask_end
-- After the claims. Forget the asks that were served or have ended. If a place is held now, its worker may be gone.
-- Then all asks end soon, and the claims that still wait ask again.
UPDATE {groups} INDEXED BY {g_asked} SET asked=CASE
    WHEN (asked<={t} AND asked<>{PASSED}) OR (ready_at>0 AND waits_for IS NULL) THEN NULL
    WHEN EXISTS(SELECT 1 {asked_for} AND ready_at=0) THEN min(asked,{t}+{HOLD})
    ELSE asked
END
WHERE asked IS NOT NULL
