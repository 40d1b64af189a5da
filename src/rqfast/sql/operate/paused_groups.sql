-- The groups that only paused subscriptions serve. Reads show them like groups that are paused themselves.
--
-- No table marks them, because workers obey these pauses, and claims do not. transport/operating/paused_groups.py
-- computes them from the reports, and describes the JSON in :pauses. Without such groups, :pauses is NULL.
--
-- parameters: now, pauses

-- name: stats_reports_if_paused
-- Like stats_reports, but empty unless a subscription is paused.
SELECT r.* FROM (SELECT 0 FROM rqfast_paused LIMIT 1) CROSS JOIN ({all_reports}) r

-- row: paused_range
-- The groups with ids from `first` to before `end` are paused if their priority is from `least` to before `below`.
first, end, least, below

-- fragment: PRIORITIES
5

-- fragment: paused_ranges
SELECT value->>{paused_range.first} AS first_id,value->>{paused_range.end} AS end_id
    ,value->>{paused_range.least} AS least,value->>{paused_range.below} AS below
FROM json_each(:pauses,{x})

-- fragment: paused_prefixes
-- `in_pause` needs this table.
paused_prefixes AS MATERIALIZED ({paused_ranges('$.prefixes')})

-- fragment: pause_tables
{paused_prefixes}, parts AS MATERIALIZED ({paused_ranges('$.parts')})

-- fragment: between_ids
{x}.group_id>=first_id AND {x}.group_id<end_id

-- fragment: has_paused_priority
max({x}.priority,0) BETWEEN least AND below-1

-- fragment: is_all_paused
below-least={PRIORITIES}

-- fragment: in_pause
-- True if only paused subscriptions serve the group {x}.
CASE
    WHEN :pauses IS NULL THEN 0
    WHEN {x}.group_id IN (SELECT value FROM json_each(:pauses,'$.names'))
        THEN max({x}.priority,0)||{x}.group_id IN (SELECT value FROM json_each(:pauses,'$.paused_names'))
    ELSE EXISTS(SELECT 1 FROM paused_prefixes WHERE {between_ids({x})} AND {has_paused_priority({x})})
END

-- fragment: count_in_pause
-- The number of paused groups g of a part, for which {x} is true. Only a min_priority needs more than the index.
CASE
    WHEN least=below THEN 0
    WHEN {is_all_paused} THEN (SELECT count(*) FROM {groups} g INDEXED BY {g_key} WHERE {x})
    ELSE (SELECT count(*) FROM {groups} g INDEXED BY {g_key} WHERE {x} AND {has_paused_priority(g)})
END

-- fragment: only_paused_itself
FROM {groups} g INDEXED BY {g_due} WHERE g.ready_at<>0 AND g.ready_at={PAUSED} AND NOT {in_pause(g)}

-- fragment: unpaused_tally
-- Like `tally` in ready.sql, but without the groups of paused subscriptions. It skips the parts that are all paused.
{pause_tables}, {sizes}, {spans}, bound AS MATERIALIZED (SELECT {x} AS due FROM sizes WHERE NOT are_few), {ranges},
in_pauses(n) AS MATERIALIZED (SELECT sum({count_in_pause({between_ids(g)})}) FROM parts),
unpaused_spans AS MATERIALIZED (
    SELECT prefix,wider,n-(
        SELECT sum({count_in_pause(g.group_id>=max(first_id,prefix) AND g.group_id<min(end_id,upto))})
        FROM parts WHERE first_id<upto AND end_id>prefix
    ) AS n
    FROM spans
),
pieces(first_id,end_id,oldest) AS MATERIALIZED (
    SELECT max(first_id,low),min(end_id,high),oldest FROM ranges CROSS JOIN parts
    WHERE first_id<high AND end_id>low AND NOT {is_all_paused}
    UNION ALL
    SELECT max(first_id,{last_range}),end_id,{bound_due} FROM bound CROSS JOIN parts WHERE NOT {is_all_paused}
),
unusual AS (
    SELECT k.group_id FROM pieces CROSS JOIN {places} k
    WHERE {between_ids(k)} AND {is_unusual(oldest)}
),
tally(limited_by,n,due) AS MATERIALIZED (
    {few_tested} AND NOT {in_pause(g)}
    UNION ALL SELECT NULL,all_groups-n,due FROM bound,sizes,in_pauses
    UNION ALL SELECT prefix,n,NULL FROM unpaused_spans
    UNION ALL SELECT wider,-n,NULL FROM unpaused_spans
    UNION ALL SELECT {reached_by(group_id)},-1,NULL FROM bound CROSS JOIN {blocked} AND NOT {in_pause({groups})}
    UNION ALL {unusual_tested(AND NOT {in_pause(g)})}
)

-- name: stats_ready_in_pause
-- Replaces stats_ready. One more column has the number of all paused groups.
{with_reached(1)}, {unpaused_tally({sampled_due(AND NOT {in_pause(g)})})}
SELECT (SELECT all_messages FROM sizes),{not_due},{group_counts}
    ,(SELECT n FROM in_pauses)+(SELECT count(*) {only_paused_itself})
FROM tally WHERE {going}

-- name: stats_waiting_in_pause
-- Replaces stats_waiting.
{with_reached(1)}, {unpaused_tally(0)} {waiting_by_limit}

-- name: stats_paused
-- The messages of paused groups, except those that count as delayed, running or retrying.
WITH {pause_tables}
SELECT (
    SELECT ifnull(sum({due_in(k.group_id=g.group_id)}-{live({look_at})}),0) {only_paused_itself}
)+(
    SELECT ifnull(sum(iif({is_all_paused},{due_in({between_ids(k)})},(
        SELECT sum({due_in(k.group_id=g.group_id)}) FROM {groups} g INDEXED BY {g_key}
        WHERE {between_ids(g)} AND {has_paused_priority(g)}
    ))),0)
    FROM parts WHERE least<below
)-(
    SELECT count(*) FROM parts CROSS JOIN {groups} g INDEXED BY {g_key}
    WHERE least<below AND g.group_id IN ({locked(AND group_id>=first_id AND group_id<end_id)})
        AND {has_paused_priority(g)}
)

-- fragment: due_in
(SELECT count(*) FROM {places} k WHERE {x} AND k.due<=(SELECT {look_at}))
