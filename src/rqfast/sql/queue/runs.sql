-- A run is one lease of several consecutive messages of a group. The group's row has the place up to which it reaches,
-- so its size does not depend on their number. Its token ends with "+" and the turn of the claim, by which a client
-- knows that it is a run. These statements add to those of claim.sql and settle.sql.

-- fragment: run_end
-- Without the plus signs, SQLite would bound a range of the places by the rank alone, because of the columns' types.
(+{x}.last_rank,+{x}.last_due,+{x}.last_seq)

-- fragment: in_run
-- True if the run of group {x} covers the place k, whose notes are n. Some messages before its end are not part of it.
(k.rank,k.due,k.seq)<={run_end({x})}
AND k.seq<={x}.newest  -- It was not published after the claim.
AND (
    n.outside={x}.token  -- It has returned to the queue after the claim.
    OR n.attempts=0 AND n.expires<={x}.last_claimed_at  -- It had expired.
) IS NOT 1

-- fragment: run_of
-- The messages in the run of group {x}, as k and n.
{places} k LEFT JOIN {notes} n ON n.seq=k.seq WHERE {x}.newest IS NOT NULL AND k.group_id={x}.group_id AND {in_run({x})}

-- fragment: of_claim
-- True if the token {x} belongs to the claim, which means that it begins with :token. Only digits follow, and a colon
-- sorts just after them.
{x} BETWEEN :token AND :token||':'

-- name: run_pick
-- parameters: token, visibility, depth, count, bytes
-- short: run_count=n size_before=z is_end=e
-- Make each lease of the claim a run. The runs share :count messages and :bytes. Only a worker gives a :depth. It takes
-- several runs, so their tokens also have the seq of the head.
UPDATE {groups} AS g INDEXED BY {g_due} SET token=token||iif(:depth,head||'+','')||turn,is_whole=1
,(newest,last_rank,last_due,last_seq)=(
    WITH claim(run_count) AS (SELECT count(*) FROM {claimed} WHERE until={t}+:visibility AND {of_claim(token)})
    SELECT (SELECT max(seq) FROM {messages}),rank,due,seq FROM (
        -- The sizes add up, so with max(), SQLite takes the other columns from the last message that fits.
        SELECT rank,due,seq,max(size_before) FROM (
            SELECT rank,due,seq,is_end,total(iif(is_end,{NEVER},max(size,1))) OVER (
                ORDER BY rank,due,seq ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING
            ) size_before
            FROM (SELECT *,is_early OR :depth AND comes_alone is_end FROM {run_choice}) WHERE group_id=g.group_id
            ORDER BY rank,due,seq LIMIT min(ifnull(:depth,:count),(SELECT max(1,:count/run_count) FROM claim))
        )
        WHERE seq=head OR is_end IS NOT 1 AND size_before<(SELECT :bytes/run_count FROM claim)
    )
)
WHERE ready_at<>0 AND ready_at={t}+:visibility AND token=:token

-- name: run_claim
-- parameters: token, visibility
-- Like claim_heads. One more column has the rest of each run.
{deliver({of_claim(token)})},(SELECT text FROM {run_texts} WHERE group_row=r)

-- fragment: run_rows
{claim_columns({x})},m.due FROM {groups} g INDEXED BY {g_running} CROSS JOIN {queued} m
WHERE g.lease_end IS NOT NULL AND {of_claim(g.token)}
    AND m.group_id=g.group_id AND (m.rank,m.due,m.seq)<={run_end(g)} AND m.token IS NOT NULL

-- name: run_read
-- parameters: token
-- The messages of the runs of a claim, read after a lost reply.
{run_rows({fields(m.)})}

-- name: run_read_bare
-- parameters: token
-- Like run_read, but without the events, if no caller waits. claim_read_bare says why.
{run_rows({bare_fields})}

-- name: run_ack_verdict
-- parameters: seqs, lane, leases, in_order
-- Takes the place of ack_verdict if any ack belongs to a run. With :in_order, the client knows that it acks each run
-- from its head on. The messages of a run that is still whole then need no test.
{save_lost_acks(
    NOT (:in_order AND EXISTS(
        SELECT 1 FROM {groups}
        WHERE group_id=(SELECT value FROM json_each(holder.value)) AND token=holder.key AND newest AND is_whole
    ))
    AND NOT EXISTS(SELECT 1 FROM {queued} WHERE {has_seq(j.key+0)} AND {is_acks_lease})
)}

-- fragment: place_of
-- The group, rank, due time and seq of the message with the seq {x}.
(SELECT group_id FROM {messages} WHERE seq={x}),(SELECT rank FROM {messages} WHERE seq={x})
,(SELECT {due_of(m)} FROM {messages} m WHERE seq={x}),{x}

-- name: run_ack_delete
-- parameters: seqs, lane
-- Takes the place of ack_delete if the acks of a run may be out of order.
INSERT INTO {removing_first} SELECT {place_of(value)} FROM {accepted_acks} ORDER BY key

-- name: run_ack_order
-- parameters: seqs, lane
-- An ack whose message is still there was out of order. Add it to lost_a twice, as its position and as -1-position. The
-- client raises OutOfOrder for these.
UPDATE {lane} SET lost_a=(
    WITH early AS (
        SELECT key FROM json_each(:seqs) j
        WHERE key NOT IN {lost_acks} AND (SELECT 1 FROM {messages} WHERE seq=j.value)
    )
    SELECT json_group_array(value)
    FROM (SELECT value FROM json_each(lost_a) UNION ALL SELECT key FROM early UNION ALL SELECT -1-key FROM early)
)
WHERE lane=:lane

-- name: run_settle_verdict
-- parameters: rows, lane
-- Takes the place of settle_verdict if any row belongs to a run.
{save_lost_others({covers})}

-- name: run_cut
-- parameters: rows, lane
-- If a message goes back to the queue, so does the rest of its run.
INSERT INTO {cutting} SELECT {place_of(value->>{settle.seq})} FROM {accepted} AND {goes_back}

-- fragment: advance
-- What to set when the run of group {x} may have lost messages.
leased=iif({lease_is_empty},(SELECT k.seq FROM {run_of({x})} ORDER BY k.rank,k.due,k.seq LIMIT 1),leased),is_whole=0

-- name: run_advance
-- Before groups_free.
UPDATE OR FAIL {groups} AS g INDEXED BY {g_key} SET {advance(g)},{new_head(g)} WHERE {in_request} AND newest IS NOT NULL
