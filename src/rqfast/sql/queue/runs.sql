-- A run is several consecutive messages of one group, claimed by one worker. Its token ends with "+" and the turn of
-- the group. When its lease has expired, the next claim from the group changes the turn, which ends the whole run.
-- Only the settlements of a run have a turn in their rows. followers.sql claims runs. These statements add to
-- those of settle.sql.

-- fragment: is_run
-- True if message {x} is part of a run.
rtrim({x}.locked_by,'0123456789') GLOB '~*+'

-- fragment: run_ended
-- True if the run of row j with turn {x} has ended.
NOT EXISTS(SELECT 1 FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=j.value->>{lease.group} AND g.turn={x})

-- fragment: run_message
-- The first message of m's run that {x} finds.
(SELECT seq FROM {messages} INDEXED BY {m_head} WHERE locked_by=m.locked_by AND group_id=m.group_id AND {x})

-- fragment: run_before
-- The message just before m in its run: with the same due time, else due earlier, else with a smaller rank.
coalesce(
    {run_message(rank=m.rank AND due=m.due AND seq<m.seq ORDER BY seq DESC)}
    ,{run_message(rank=m.rank AND due<m.due ORDER BY due DESC,seq DESC)}
    ,{run_message(rank<m.rank ORDER BY rank DESC,due DESC,seq DESC)}
)

-- row: run_ack
position, seq, turn, previous_seq

-- name: run_acks
-- parameters: rows, lane
-- After ack_verdict. Save a run_ack for each ack of a run. run_ack_verdict reads them.
UPDATE {lane} SET picked=(
    SELECT json_group_array((
        -- Unlike a join, a subquery finds the message by its seq whatever the statistics say. A lost ack gives NULL.
        SELECT json_array(j.key,m.seq,j.value->>{ack.turn},{run_before}) FROM {messages} m WHERE {same_lease}
    ))
    FROM json_each(:rows) j
    WHERE j.value->>{ack.turn} IS NOT NULL
)
WHERE lane=:lane

-- name: run_ack_verdict
-- parameters: _, lane
-- short: item=x item_number=n item_count=v position=k ended=o in_order=f run=w
-- short: token=b its_rank=r its_due=d its_seq=s
-- Add to lost_a. An ack of an ended run gets one item, its position. The first ack of a run that is out of order, and
-- all after it, get a second one, -1-position. The client raises OutOfOrder for these.
UPDATE {lane} SET picked=NULL, lost_a=(
    SELECT json_group_array(item) FROM (
        SELECT value AS item FROM json_each(lost_a)
        UNION ALL
        SELECT iif(item_number,-1-position,position)
        FROM (
            SELECT position, iif(ended,1,2*(
                -- True if this ack, or that of an earlier message of the run, is out of order.
                0=min(in_order) OVER (PARTITION BY token ORDER BY its_rank,its_due,its_seq ROWS UNBOUNDED PRECEDING)
            )) AS item_count
            FROM (
                SELECT
                    j.value->>{run_ack.position} AS position,
                    m.locked_by AS token, m.rank AS its_rank, m.due AS its_due, m.seq AS its_seq,
                    NOT EXISTS(
                        SELECT 1 FROM {groups} g INDEXED BY {g_key}
                        WHERE g.group_id=m.group_id AND g.turn=j.value->>{run_ack.turn}
                    ) AS ended,
                    -- If the run has a previous message, it must be acked too, and earlier in the list.
                    j.value->>{run_ack.previous_seq} IS lag(m.seq) OVER run
                        AND j.value->>{run_ack.position}>lag(j.value->>{run_ack.position},1,-1) OVER run AS in_order
                FROM json_each(picked) j
                CROSS JOIN {messages} m NOT INDEXED ON m.seq=j.value->>{run_ack.seq}
                WINDOW run AS (PARTITION BY m.locked_by ORDER BY m.rank,m.due,m.seq)
            )
        ), (SELECT 0 AS item_number UNION ALL SELECT 1)
        WHERE item_number<item_count
    )
)
WHERE lane=:lane

-- name: run_settle_verdict
-- parameters: rows, lane
-- short: position=x
-- After settle_verdict. Add the settlements of ended runs.
UPDATE {lane} SET lost_n=(
    SELECT json_group_array(position) FROM (
        SELECT value AS position FROM json_each(lost_n)
        UNION ALL
        SELECT j.key FROM json_each(:rows) j
        WHERE j.value->>{settle.turn} IS NOT NULL AND {run_ended(j.value->>{settle.turn})}
    )
)
WHERE lane=:lane

-- name: run_rest
-- parameters: rows, lane
-- short: returned=c its_group=g token=b its_rank=r its_due=d its_seq=s
-- Before settle_apply, which may move the message. If a message is returned, unclaim the rest of its run.
-- The INSERT always conflicts. Unlike UPDATE FROM, it fixes the order of the join whatever the statistics say.
INSERT INTO {messages}(seq,group_id,event) SELECT m.seq,'',''
FROM (
    SELECT
        j.value->>{settle.group} AS its_group,
        j.value->>{settle.token} AS token,
        (SELECT rank FROM {messages} WHERE seq=j.value->>{settle.seq}) AS its_rank,  -- A join could scan the table.
        (SELECT due FROM {messages} WHERE seq=j.value->>{settle.seq}) AS its_due,
        j.value->>{settle.seq} AS its_seq
    FROM json_each(:rows) j
    WHERE j.value->>{settle.turn} IS NOT NULL
        AND j.value->>{settle.op} IN ({NACK},{PARK},{DEFER},{UNCLAIM})
        AND j.key NOT IN {lost_others}
    ORDER BY j.key LIMIT 1000000  -- LIMIT materializes the list.
) returned
CROSS JOIN {messages} m INDEXED BY {m_lock}
WHERE unlikely(m.group_id=its_group) AND m.locked_by=token AND (m.rank,m.due,m.seq)>(its_rank,its_due,its_seq)
ON CONFLICT(seq) DO UPDATE SET locked_by=NULL, lock_expiry=0, attempts=attempts-1, started=nullif(started,attempts)
WHERE locked_by IS NOT NULL  -- A message comes twice if two messages before it are returned.

-- name: run_extend
-- parameters: rows, lane
-- short: extended=c its_group=g token=b seconds=a
-- After settle_apply. Extend the whole run. The INSERT always conflicts, as in run_rest.
INSERT INTO {messages}(seq,group_id,event,lock_expiry) SELECT m.seq,'','',{t}+seconds
FROM (
    SELECT
        j.value->>{settle.group} AS its_group,
        j.value->>{settle.token} AS token,
        j.value->>{settle.argument} AS seconds,
        max(j.key)  -- SQLite takes the other columns from this row, so the last extension counts.
    FROM json_each(:rows) j
    WHERE j.value->>{settle.turn} IS NOT NULL AND j.value->>{settle.op}={EXTEND} AND j.key NOT IN {lost_others}
    GROUP BY token
) extended
CROSS JOIN {messages} m INDEXED BY {m_lock}
WHERE unlikely(m.group_id=its_group) AND m.locked_by=token
ON CONFLICT(seq) DO UPDATE SET lock_expiry=excluded.lock_expiry
