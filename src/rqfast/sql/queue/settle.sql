-- Settling leases. A request has one JSON list of acks, and one of all other settlements. :rows is one of them.
-- core/requests/wire.pxi names the fields of a row. The row `lease` has those that both lists share, and `settle` has
-- all.
--
-- A verdict comes first. It saves the positions of the rows whose lease is lost in the lane's row: lost_a for acks, and
-- lost_n for the others. Later statements skip these rows, and the client raises LeaseLost for them. groups_free comes
-- last, and ends the leases that cover no message any more.
--
-- parameters: rows, lane

-- fragment: is_rows_lease
token=j.value->>{lease.token} AND group_id=j.value->>{lease.group}

-- fragment: covers
-- True if the lease of row j covers its message.
EXISTS(SELECT 1 FROM {queued} WHERE {has_seq(j.value->>{lease.seq})} AND {is_rows_lease})

-- fragment: lost_acks
(SELECT value FROM json_each({noted(lost_a)}))

-- fragment: lost_others
(SELECT value FROM json_each({noted(lost_n)}))

-- fragment: save_lost_acks
-- Acks are the most frequent settlements, so they are sent in forms that SQLite reads faster than rows. :seqs has the
-- seq of each, and none occurs twice. :leases is {token:{seq:group,..},..}. {x} is true for a lost ack j.
UPDATE {lane} SET lost_a=(
    SELECT json_group_array(key) FROM json_each(:seqs) WHERE value IN (
        SELECT j.key+0 FROM json_each(:leases) holder CROSS JOIN json_each(holder.value) j WHERE {x}
    )
)
WHERE lane=:lane

-- fragment: is_acks_lease
group_id=j.value AND token=holder.key  -- The claims of a batch share a token.

-- name: ack_verdict
-- parameters: seqs, lane, leases
{save_lost_acks(NOT EXISTS(SELECT 1 FROM {groups} WHERE {is_acks_lease} AND leased=j.key+0))}

-- fragment: accepted_acks
-- parameters: seqs, lane
json_each(:seqs) WHERE key NOT IN {lost_acks}

-- name: ack_delete
INSERT OR FAIL INTO {removing} SELECT value FROM {accepted_acks}

-- fragment: save_lost_others
-- {x} is true if row j has the lease of its message.
UPDATE {lane} SET lost_n=(
    SELECT json_group_array(j.key) FROM json_each(:rows) j
    WHERE NOT {x} OR j.value->>{settle.op}={EXTEND} AND EXISTS(
        SELECT 1 FROM {unextendable} WHERE group_id=j.value->>{settle.group}
    )
)
WHERE lane=:lane

-- name: settle_verdict
{save_lost_others(EXISTS(SELECT 1 FROM {groups} WHERE leased=j.value->>{lease.seq} AND {is_rows_lease}))}

-- fragment: accepted
-- The rows j whose lease is not lost.
json_each(:rows) j WHERE j.key NOT IN {lost_others}

-- fragment: goes_back
j.value->>{settle.op} IN ({NACK},{PARK},{DEFER},{UNCLAIM})

-- name: settle_dead
INSERT INTO {burying}
SELECT value->>{settle.seq},value->{settle.argument}->>{dead_letter.reason}
    ,value->{settle.argument}->>{dead_letter.error}
FROM {accepted} AND value->>{settle.op}={DEAD}

-- name: settle_back
-- After run_cut. The argument of a row is a list, or only the seconds.
INSERT INTO {giving_back}
SELECT {t},value->>{settle.seq},value->>{settle.group}
    ,(SELECT value->>{settle.seq}=iif(newest,last_seq,leased) FROM {groups} WHERE group_id=value->>{settle.group})
    ,value->>{settle.op},ifnull(value->{settle.argument}->>{retry.seconds},value->>{settle.argument})
    ,value->{settle.argument}->>{retry.error}
    ,value->{settle.argument}->>{retry.uncounted}  -- 1 for count=False, else NULL
    ,value->{settle.argument}->>{retry.turn}
FROM {accepted} AND {goes_back}
ORDER BY value->>{settle.seq}  -- Sorting computes all rows before the first changes a lease.

-- fragment: renew
lease_end={x},ready_at=iif(paused,{PAUSED},{x})

-- name: settle_extend
-- If a run is extended twice, the last row counts.
INSERT INTO {renewing} SELECT value->>{settle.group},{t}+(value->>{settle.argument})
FROM {accepted} AND value->>{settle.op}={EXTEND}
ORDER BY j.key

-- fragment: unused_turn
-- The turn of the claim if row j returns its message unseen, with or without a delay. Else 0 or NULL.
iif(j.value->>{settle.op}={UNCLAIM},j.value->>{settle.argument},j.value->{settle.argument}->>{retry.turn})

-- fragment: go_first
-- Put a group before all others.
turn=turn-(1<<50)

-- name: turn_refund
-- After limit_refund. An unused claim costs a group no turn. It was first in line, so it goes before all others again.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET {go_first}
WHERE +turn>0 AND group_id IN (SELECT j.value->>{settle.group} FROM {accepted} AND {unused_turn}>0)

-- name: guard
-- parameters: lane, needed_acks, needed_others
-- Roll back if an ack or a dead letter at these positions was lost, because statements of the user depend on it.
UPDATE {lane} SET n=NULL  -- NOT NULL fails.
WHERE lane=:lane AND (
    EXISTS(SELECT 1 FROM json_each(lost_a) a WHERE a.value IN (SELECT value FROM json_each(:needed_acks)))
    OR EXISTS(SELECT 1 FROM json_each(lost_n) a WHERE a.value IN (SELECT value FROM json_each(:needed_others)))
)

-- name: ack_lost
-- The positions of lost acks, read after a guard failed. They are still right, since a lost lease stays lost.
SELECT json_group_array(j.key) FROM json_each(:rows) j WHERE NOT {covers}

-- fragment: in_request
-- parameters: groups
-- True for the groups that are the keys of a JSON object.
group_id IN (SELECT key FROM json_each(:groups))

-- name: groups_free
-- publish_plain explains OR FAIL.
UPDATE OR FAIL {groups} AS g INDEXED BY {g_key} SET {free(g)} WHERE {in_request} AND {lease_is_empty}

-- name: groups_drain
{drain}
