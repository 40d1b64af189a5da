-- Settling leases. A request has one JSON list of acks, and one of all other settlements. :rows is one of them.
-- core/requests/wire.pxi names the fields of a row. The row `lease` has those that both lists share, and `settle` has
-- all.
--
-- A verdict comes first. It saves the positions of the rows whose lease is lost in the lane's row: lost_a for acks, and
-- lost_n for the others. Later statements skip these rows, and the client raises LeaseLost for them.

-- fragment: same_lease
-- True if message m still has the token of row j.
m.seq=j.value->>{lease.seq} AND m.locked_by=j.value->>{lease.token}
AND m.group_id=j.value->>{lease.group}  -- The claims of a batch share a token.

-- fragment: lost_acks
(SELECT value FROM json_each({noted(lost_a)}))

-- fragment: lost_others
(SELECT value FROM json_each({noted(lost_n)}))

-- name: ack_verdict
-- parameters: seqs, lane, leases
-- short: token=a
-- Acks are the most frequent settlements, so they are sent in forms that SQLite reads faster than rows. :seqs has the
-- seq of each row, and none occurs twice. :leases is {token:{seq:group,..},..}.
UPDATE {lane} SET lost_a=(
    SELECT json_group_array(key) FROM json_each(:seqs) WHERE value IN (
        SELECT j.key+0 FROM json_each(:leases) token CROSS JOIN json_each(token.value) j
        WHERE NOT EXISTS(
            SELECT 1 FROM {messages} m WHERE m.seq=j.key+0 AND m.locked_by=token.key AND m.group_id=j.value
        )
    )
)
WHERE lane=:lane

-- name: ack_delete
-- parameters: seqs, lane
-- Remove the acked messages after their verdict. A NULL keeps the position of an ack that has another verdict.
INSERT OR FAIL INTO {removing} SELECT value FROM json_each(:seqs) WHERE value IS NOT NULL AND key NOT IN {lost_acks}

-- name: settle_verdict
-- parameters: rows, lane
-- short: other=o
UPDATE {lane} SET lost_n=(
    SELECT json_group_array(j.key) FROM json_each(:rows) j
    WHERE NOT EXISTS(
        SELECT 1 FROM {messages} m
        WHERE {same_lease} AND NOT (
            -- An expired lease cannot be extended in two cases.
            j.value->>{settle.op}={EXTEND} AND m.lock_expiry<{t} AND EXISTS(
                -- The group has another live lease.
                SELECT 1 FROM {messages} other INDEXED BY {m_lock}
                WHERE other.group_id=m.group_id AND other.locked_by IS NOT NULL AND other.lock_expiry>={t}
                UNION ALL
                -- It has a limit, so another group may have taken its place.
                SELECT 1 FROM {limits_of(m.group_id)}
            )
        )
    )
)
WHERE lane=:lane

-- name: dead_insert
-- parameters: rows, lane
-- Copy messages to the dead letters, with everything that a redrive needs.
INSERT INTO {dead}({fields()},attempts,due,priority,reason,error,died_at)
SELECT {fields(m.)},m.attempts,m.due
    ,coalesce((SELECT priority FROM {groups} g WHERE g.group_id=m.group_id),0)
    ,j.value->{settle.argument}->>{dead_letter.reason}
    ,j.value->{settle.argument}->>{dead_letter.error}
    ,{t}
FROM json_each(:rows) j
CROSS JOIN {messages} m ON m.seq=j.value->>{settle.seq}
WHERE j.value->>{settle.op}={DEAD} AND j.key NOT IN {lost_others}

-- name: dead_delete
-- parameters: rows, lane
-- Delete them from the queue in the same transaction.
DELETE FROM {messages} INDEXED BY {m_lock}
WHERE group_id IN (SELECT value->>{lease.group} FROM json_each(:rows)) AND locked_by IS NOT NULL
    AND seq IN (
        SELECT value->>{lease.seq} FROM json_each(:rows) WHERE value->>{settle.op}={DEAD} AND key NOT IN {lost_others}
    )

-- name: settle_apply
-- parameters: rows, lane, lowest_seq, highest_seq
-- short: settlement=c message_seq=s action=o seconds=a failure=e uncounted=n unused=u
-- Apply the settlements that leave their message in the queue. settle_verdict has checked their tokens.
--   NACK     frees it at its place.
--   PARK     keeps its place, and blocks the group for some seconds. This is a nack with a delay.
--   DEFER    frees it and makes it due later, so other messages of the group go first.
--   EXTEND   keeps the lease, and lets it end some seconds from now.
--   UNCLAIM  frees it at its place, and does not count the attempt. Nobody has handled it, so it can still expire.
UPDATE {messages} SET
    -- PARK is the action, and PARKED is what such a message has instead of a token.
    locked_by=CASE action WHEN {PARK} THEN {PARKED} WHEN {EXTEND} THEN locked_by END  -- NULL frees it.
    ,error=ifnull(failure,error)
    -- The last attempt that ended with a counted retry. It tells a failure from a crash. Here and below, a column on
    -- the right has its old value.
    ,retried=iif(action IN ({EXTEND},{UNCLAIM}) OR uncounted,retried,attempts)
    ,forgiven=iif(action IN ({EXTEND},{UNCLAIM}) OR uncounted,forgiven,ifnull(forgiven,0)+attempts-1-ifnull(retried,0))
    -- Only an outcome clears a suspect (operate/suspects.sql).
    ,started=CASE WHEN action={EXTEND} THEN started WHEN action={UNCLAIM} OR unused THEN started*(started<attempts) END
    ,lock_expiry=iif(action IN ({PARK},{EXTEND}),{t}+seconds,0)
    ,due=CASE action WHEN {DEFER} THEN {t}+seconds ELSE due END
    -- The claim has added 1. If the lease is gone, run_rest has already taken that back.
    ,attempts=attempts-(action={UNCLAIM} OR uncounted NOTNULL)*(lock_expiry>0)
    ,{keep_expiry}
    ,expires=iif(uncounted,NULL,expires)  -- It was claimed in time, so it must not expire when attempts is 0 again.
FROM (
    SELECT
        value->>{settle.seq} AS message_seq
        ,value->>{settle.op} AS action
        -- The argument is a list, or only the seconds. Then failure and uncounted are NULL.
        ,ifnull(value->{settle.argument}->>{retry.seconds},value->>{settle.argument}) AS seconds
        ,value->{settle.argument}->>{retry.error} AS failure
        ,value->{settle.argument}->>{retry.turn} AS unused
        ,value->{settle.argument}->>{retry.uncounted} AS uncounted  -- 1 for count=False, else NULL. Never 0.
    FROM json_each(:rows)
    WHERE value->>{settle.op}<>{DEAD} AND key NOT IN {lost_others}
    ORDER BY key LIMIT 1000000  -- LIMIT materializes the list, so each message is looked up by its seq.
) settlement
WHERE seq=message_seq
    -- The core takes this range from the rows. It only excludes a row if a hub's client has declared a wrong range.
    -- Never put these bounds on the table's seq. With old statistics, SQLite would read all messages between them.
    AND message_seq BETWEEN :lowest_seq AND :highest_seq

-- fragment: unused_turn
-- The turn of the claim if row j returns its message unseen, with or without a delay. Else 0 or NULL.
iif(j.value->>{settle.op}={UNCLAIM},j.value->>{settle.argument},j.value->{settle.argument}->>{retry.turn})

-- fragment: go_first
-- Put a group before all others.
turn=turn-(1<<50)

-- name: turn_refund
-- parameters: rows, lane
-- After limit_refund. An unused claim costs a group no turn. It was first in line, so it goes before all others again.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET {go_first}
WHERE +turn>0 AND group_id IN (
    SELECT j.value->>{settle.group} FROM json_each(:rows) j WHERE {unused_turn}>0 AND j.key NOT IN {lost_others}
)

-- name: guard
-- parameters: lane, needed_acks, needed_others
-- Roll back if an ack or a dead letter at these positions was lost, because statements of the user depend on it.
UPDATE {lane} SET n=NULL  -- NOT NULL fails.
WHERE lane=:lane AND (
    EXISTS(SELECT 1 FROM json_each(lost_a) a WHERE a.value IN (SELECT value FROM json_each(:needed_acks)))
    OR EXISTS(SELECT 1 FROM json_each(lost_n) a WHERE a.value IN (SELECT value FROM json_each(:needed_others)))
)

-- name: ack_lost
-- parameters: rows
-- short: position=x
-- The positions of lost acks, read after a guard failed. They are still right, since a lost lease stays lost.
SELECT json_group_array(position) FROM (
    SELECT j.key AS position FROM json_each(:rows) j
    WHERE NOT EXISTS(SELECT 1 FROM {messages} m WHERE {same_lease})
        AND json_extract(j.value,'$[{lease.seq}]','$[{lease.token}]','$[{lease.group}]') NOT IN (
            SELECT json_array(seq,token,group_id) FROM {following}
            WHERE is_held AND token IN (SELECT value->>{lease.token} FROM json_each(:rows))
        )
    UNION ALL
    SELECT j.key FROM json_each(:rows) j
    WHERE j.value->>{ack.turn} IS NOT NULL AND {run_ended(j.value->>{ack.turn})}
)

-- name: groups_ready
-- parameters: groups
-- Update when these groups can be claimed. They are the keys of a JSON object. publish_plain explains OR FAIL.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET ready_at={ready_at}
WHERE group_id IN (SELECT key FROM json_each(:groups))

-- name: groups_drain
{drain}
