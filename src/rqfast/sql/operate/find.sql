-- Reading messages and dead letters. Each row begins with the fields, attempts, due, priority, error and steps.

-- name: seq_given
-- The seq of the last published message.
SELECT {last_seq}

-- fragment: stored_columns
{fields(m.)},m.attempts,m.due,m.priority,m.error,{steps_of(m.seq)}

-- name: peek
-- parameters: group, count
-- The messages of a group, in claim order.
SELECT {stored_columns},nullif(expires,{OVERDUE}) FROM {queued} m WHERE group_id={unwrap(:group)}
ORDER BY rank,due,seq LIMIT :count

-- fragment: find_in
-- The messages whose seqs the query {x} returns, with their state, token and reached limit. A ready message with such a
-- limit is delayed. Only the limits of their groups are counted.
{with_reached(lim.prefix IN (SELECT substr(its_group,1,size) FROM chosen CROSS JOIN {limit_sizes}))}
,chosen(its_seq,its_group) AS MATERIALIZED ({x})
SELECT {stored_columns}
    ,CASE
        WHEN m.lease_end>={look_at} THEN 'running'
        WHEN m.parked_until>={look_at} THEN 'retrying'
        WHEN g.paused OR NOT {going} THEN 'paused'
        WHEN m.due>{look_at} THEN 'delayed'
        WHEN m.seq=g.head AND NOT {live({look_at})} THEN 'ready'
        ELSE 'waiting'
    END
    ,m.token,nullif(m.expires,{OVERDUE}),{reached_by(m.group_id)},{sleeps(m)}
FROM chosen CROSS JOIN {queued} m
ON (m.group_id,m.rank,m.due,m.seq)=(SELECT p.group_id,p.rank,{due_of(p)},p.seq FROM {messages} p WHERE p.seq=its_seq)
CROSS JOIN {groups} g INDEXED BY {g_key} ON g.group_id=m.group_id
ORDER BY m.seq

-- name: find
-- parameters: now, key, count
{find_in(SELECT seq,group_id FROM {places} INDEXED BY {p_key} WHERE "key"={unwrap(:key)} ORDER BY seq LIMIT :count)}

-- name: find_seq
-- parameters: now, seq, count
{find_in(SELECT seq,group_id FROM {messages} WHERE seq={unwrap(:seq)} ORDER BY seq LIMIT :count)}

-- fragment: dead_rows
SELECT {fields(d.)},d.attempts,d.due,d.priority,d.error,{steps_of(d.seq)},d.reason,d.died_at,d.traceback
FROM {dead} d

-- fragment: dead_within
d.group_id>=:bounds->>{bounds.first} AND d.group_id<:bounds->>{bounds.end}

-- name: dead_all
-- parameters: bounds, after, count
{dead_rows} NOT INDEXED WHERE d.seq>:after AND (:bounds IS NULL OR {dead_within}) ORDER BY d.seq LIMIT :count

-- name: dead_group
-- parameters: group, after, count
{dead_rows} INDEXED BY {x_group} WHERE d.group_id={unwrap(:group)} AND d.seq>:after ORDER BY d.seq LIMIT :count

-- fragment: newest_first
INDEXED BY {x_died} WHERE (d.died_at,d.seq)<(:died_at,:seq) AND (:bounds IS NULL OR {dead_within})
ORDER BY d.died_at DESC,d.seq DESC LIMIT :count

-- name: dead_newest
-- parameters: bounds, died_at, seq, count
{dead_rows} {newest_first}

-- name: dead_summaries
-- parameters: bounds, died_at, seq, count
-- Enough to count dead letters by their error. Payloads and tracebacks would make that slow.
SELECT d.seq,d.group_id,d.died_at,d.error,d.reason FROM {dead} d {newest_first}

-- name: stats_dead
-- This row changes whenever a dead letter comes or goes.
SELECT count(*),max(d.died_at),total(d.seq) FROM {dead} d INDEXED BY {x_died}

-- name: find_dead
-- parameters: key, count
{dead_rows} INDEXED BY {x_key} WHERE d."key"={unwrap(:key)} ORDER BY d.seq DESC LIMIT :count

-- name: find_dead_seq
-- parameters: seq, count
{dead_rows} NOT INDEXED WHERE d.seq={unwrap(:seq)} ORDER BY d.seq LIMIT :count
