-- How each transaction begins. A lane is a numbered stream of requests. Its row has the number of the last request (n)
-- and the results of that request, so the client can read them after a lost reply. lost_a lists the positions of its
-- acks whose lease was lost, and lost_n those of its other settlements (settle.sql).

-- name: lane_open
-- parameters: lanes, now
-- Register the lanes of a client. Existing lanes do not change, so this can be repeated.
INSERT OR IGNORE INTO {lane}(lane,n,at)
SELECT value,0,max(:now,{t}) FROM json_each(:lanes)

-- fragment: next_number
-- NULL unless :number is the lane's next number.
CASE WHEN {noted(n)}=:number-1 THEN :number END

-- name: lane_follow
-- parameters: lane, last, number, earlier_lane, earlier_number
-- Stands before a request that follows another one in flight, or that skips numbers. A number that others have followed
-- is never given to a second request. So if the earlier lane has it, that very request was applied.
INSERT OR REPLACE INTO {lane}(lane,n,at)
SELECT
    :lane,
    CASE WHEN {noted(n)}=:last THEN :number-1 END,
    -- The column in the error tells a request that came too early from one whose number was used.
    (SELECT at FROM {lane} WHERE lane=:earlier_lane AND n=:earlier_number)

-- name: lane_step
-- parameters: lane, number, now
-- Each request begins here. With a wrong number, NOT NULL fails and everything is rolled back. So a request
-- can safely be sent again. REPLACE also clears the results of the last request.
INSERT OR REPLACE INTO {lane}(lane,n,at)
SELECT :lane, {next_number}, max(:now,{t})

-- name: lane_step_publishing
-- parameters: lane, number, now
-- The same for a publish. Its seqs are base+1+position on every node. base is saved in case the reply is lost.
INSERT OR REPLACE INTO {lane}(lane,n,at,base)
SELECT :lane, {next_number}, max(:now,{t}), {last_seq}

-- name: lanes_step
-- parameters: requests, now
-- The same for the requests of several lanes, which a hub has merged into one transaction.
INSERT OR REPLACE INTO {lane}(lane,n,at,base)
SELECT
    j.value->>{request.lane},
    CASE
        WHEN count(*)=1  -- Refuse a lane that occurs twice.
            AND (SELECT l.n FROM {lane} l WHERE l.lane=j.value->>{request.lane})=(j.value->>{request.number})-1
        THEN j.value->>{request.number}
    END,
    max(:now,{t}),
    {last_seq}+(j.value->>{request.messages_before})
FROM json_each(:requests) j
GROUP BY j.value->>{request.lane}

-- name: clock_step
-- parameters: now, turns, least_step
-- The second statement of each request. Move the queue's time and its turn.
UPDATE {state} SET
    t=max(t+:least_step,:now),  -- The step is above 0 for a defer, to put the message after all that are due.
    fresh=turn-1,               -- A new group's turn is just before that of the group served last.
    turn=turn+:turns            -- A transaction with claims takes 2 turns, any other none.

-- fragment: lost_position
-- The position that `value`, an item of lost_a, stands for. An ack that was out of order in its run (runs.sql) is
-- listed twice, as its position and as -1-position. The second item makes the client raise OutOfOrder.
max(value,-1-value)

-- name: lanes_lost
-- parameters: shares, first_lane
-- short: shares=c id=l acks_from=f acks_to=u others_from=g others_to=v
-- short: lost=w acks=a others=n share=d is_other=k position=x
-- A hub joins the acks of several lanes into one list, and their other settlements into a second one. The row of the
-- first lane gets the positions of all that were lost, in lost_a and lost_n. Give each other lane its share of them,
-- counted from 0, in case its client gets no reply. If a lane has the acks 4 to 6 and ack 5 is lost, it gets [1].
WITH
    -- Each lane's positions in the two lists. The upper bounds are exclusive.
    shares(id,acks_from,acks_to,others_from,others_to) AS (
        SELECT value->>{share.lane}
            ,value->>{share.acks_from},value->>{share.acks_to}
            ,value->>{share.others_from},value->>{share.others_to}
        FROM json_each(:shares)
    ),
    lost(acks,others) AS (SELECT lost_a,lost_n FROM {lane} WHERE lane=:first_lane)
UPDATE {lane} SET
    lost_a=(
        -- A negative item stays -1-position, so it moves the other way.
        SELECT json_group_array(iif(value<0,value+share.acks_from,value-share.acks_from))
        FROM json_each((SELECT acks FROM lost))
        WHERE {lost_position}>=share.acks_from AND {lost_position}<share.acks_to
    ),
    lost_n=(
        -- This is the same as for lost_a, although lost_n has no negative items.
        SELECT json_group_array(iif(value<0,value+share.others_from,value-share.others_from))
        FROM json_each((SELECT others FROM lost))
        WHERE {lost_position}>=share.others_from AND {lost_position}<share.others_to
    )
FROM (
    -- Write only the lanes that lost something.
    SELECT DISTINCT shares.*
    FROM (
        SELECT 0 AS is_other,{lost_position} AS position FROM json_each((SELECT acks FROM lost))
        UNION ALL
        SELECT 1,value FROM json_each((SELECT others FROM lost))  -- Only acks have negative items.
    )
    CROSS JOIN shares ON position>=iif(is_other,others_from,acks_from) AND position<iif(is_other,others_to,acks_to)
) share
WHERE {lane}.lane=share.id
    -- The first lane keeps the whole lists, which are the hub's reply. Its client ignores positions beyond its own.
    AND share.id<>:first_lane

-- name: other_version
-- parameters: queue, version
-- Roll back a transaction of another queue, unless this one has finished its upgrade.
UPDATE rqfast_schema SET version=NULL WHERE queue=:queue AND version<>:version  -- NOT NULL fails.

-- name: other_time
-- parameters: now
-- Before a transaction of another queue publishes here. Move the time to that of the other queue.
UPDATE {state} SET t=:now
WHERE t<:now AND (
    -- Its clock may be wrong, so a step of more than a minute must not end a live lease.
    :now<t+60 OR NOT EXISTS(SELECT 1 FROM {occupied})
)

-- name: other_lane
-- parameters: lane
-- Save the last seq before the messages of that transaction, as lane_step_publishing does.
INSERT OR REPLACE INTO {lane}(lane,n,at,base)
SELECT :lane, 1, {t}, {last_seq}
