-- Reading messages and dead letters. Each row begins with the fields, attempts, due, priority, error and steps.

-- name: seq_given
-- The seq of the last published message.
SELECT {last_seq}

-- name: peek
-- parameters: group, count
-- The messages of a group, in claim order.
SELECT {fields(k.)},k.attempts+(k.seq IN (SELECT seq FROM {following} WHERE group_id={unwrap(:group)})),k.due
    ,(SELECT max(priority,0) FROM {groups} INDEXED BY {g_key} WHERE group_id={unwrap(:group)})
    ,k.error,{steps_of(k.seq)},nullif(k.expires,{OVERDUE})
FROM {messages} k INDEXED BY {m_head}
WHERE k.group_id={unwrap(:group)}
ORDER BY k.rank,k.due,k.seq LIMIT :count

-- fragment: as_follower
-- Reads {x} from the row of message m among the followers of runs, which most messages lack.
(SELECT {x} FROM {following} f WHERE f.group_id=m.group_id AND f.seq=m.seq)

-- fragment: find_in
-- Messages m with their state, token and reached limit. {x} finds them, and their group as s. A ready message with
-- such a limit is delayed.
SELECT {fields(m.)},m.attempts+{as_follower(count(*))},m.due,max(s.priority,0),m.error,{steps_of(m.seq)}
    ,CASE
        WHEN m.locked_by IS NOT NULL AND m.lock_expiry>={look_at} THEN iif(m.locked_by={PARKED},'retrying','running')
        WHEN {as_follower(f.is_held AND f.until>={look_at})} THEN 'running'
        WHEN s.paused THEN 'paused'
        WHEN m.due>{look_at} THEN 'delayed'
        WHEN m.seq=s.seq AND s.until<{look_at} IS NOT 0 THEN 'ready'  -- It is the head, and the group has no live lock.
        ELSE 'waiting'
    END
    ,ifnull(m.locked_by,{as_follower(iif(f.is_held,f.token,NULL))})
    ,nullif(m.expires,{OVERDUE}),{reached_by(m.group_id)},{sleeps(m)}
FROM {messages} m {x}
ORDER BY m.seq LIMIT :count

-- fragment: with_limits_of
-- Count only the limits of the messages {x}.
{with_reached(lim.prefix IN (SELECT substr(group_id,1,size) FROM (SELECT group_id {x}) CROSS JOIN {limit_sizes}))}

-- fragment: first_with_key
-- True for the first messages m with the key. The index has them by group, so without the bound SQLite would compute
-- the state of all before it sorts them.
m."key"={unwrap(:key)} AND m.seq<=(
    SELECT max(seq) FROM (
        SELECT seq FROM {messages} INDEXED BY {m_key} WHERE "key"={unwrap(:key)} ORDER BY seq LIMIT :count
    )
)

-- name: find
-- parameters: now, key, count
-- Without unlikely(), SQLite reads all groups if the statistics show only one or two.
{with_limits_of(FROM {messages} INDEXED BY {m_key} WHERE "key"={unwrap(:key)})}
{find_in(INDEXED BY {m_key} CROSS JOIN {shown} s ON unlikely(s.group_id=m.group_id) WHERE {first_with_key})}

-- name: find_seq
-- parameters: now, seq, count
{with_limits_of(FROM {messages} WHERE seq={unwrap(:seq)})}
{find_in(CROSS JOIN {shown} s ON s.group_id=m.group_id WHERE m.seq={unwrap(:seq)})}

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
