-- A claim of runs leases only the head of each. That lease keeps all other workers out of the group. The messages
-- behind it, its followers, are only read, and listed in the table {followers}. If the run is acknowledged whole, each
-- of them is written once, by its DELETE.
--
-- For anything else, the followers first get leases of their own: another settlement, an operating call, or the next
-- claim from the group. Deleting the run's row does that (followers_lease in schema.sql). So runs.sql and the other
-- statements need not know followers. Reads find them in the view {following}.

-- fragment: head_holds
-- True if the head of run {x} still has its lease.
(SELECT locked_by FROM {messages} WHERE seq={x}.head) IS {x}.token

-- fragment: of_claim
-- True if the run token {x} belongs to the claim, which means that it begins with :token and a digit. A colon sorts
-- just after the digits, so the test is a range.
{x}>:token AND {x}<:token||':'

-- fragment: claimed_runs
{followers} WHERE {of_claim(token)}

-- name: followers_end
-- needed if: EXISTS(SELECT 1 FROM {followers})
-- When a group is claimed again, delete the row of its expired run, so that each follower counts an attempt. Only
-- claims of runs create this trigger, so queues without runs pay nothing.
CREATE TRIGGER IF NOT EXISTS {followers_end} AFTER UPDATE OF turn ON {groups} BEGIN
    DELETE FROM {followers} WHERE group_id=NEW.group_id;
END

-- name: run_start
-- parameters: token, visibility, is_workers
-- short: head_seq=h
-- Begin a run in each group just stamped, if claim_heads would take its head. The runs of a worker share a claim, so
-- their tokens also have the seq of the head.
REPLACE INTO {followers}(head,group_id,token,until)
SELECT head_seq,(
    SELECT group_id FROM {messages}  -- A join here could scan the table.
    WHERE seq=head_seq AND (lock_expiry<{t}) IS NOT 0 AND {not_expired({t})}
) AS id,:token||iif(:is_workers,head_seq||'+','')||turn,until
FROM {served} WHERE {just_stamped} AND id IS NOT NULL

-- fragment: needs_lease
-- True for a follower that needs its own lease at once. Other calls could change it while it looks as if it waited,
-- because it has a key, an expiry or a schedule. Or it has been claimed before.
attempts OR coalesce("key",expires,locked_by) NOTNULL OR instr(headers,'"schedule"')

-- fragment: comes_alone
-- True for a message that a worker may not start at once: after two crashes, or if it may have expired after one.
(crashes+(started NOTNULL)>1 OR expires AND retried ISNULL)

-- name: run_pick
-- parameters: token, depth, is_workers, count, bytes
-- short: is_fresh=o is_special=p size=z total_size=y claim=c run_count=n
-- List the followers. The runs share :count messages and :bytes. A run ends before a message that is not due, and skips
-- expired ones.
UPDATE {followers} AS f INDEXED BY {f_token} SET (needs_leases,seqs)=(
    WITH claim(run_count) AS (SELECT count(*) FROM {claimed_runs})
    SELECT max(is_special),json_group_array(seq) FILTER(WHERE seq<>head) FROM (
        SELECT seq,{not_expired(t)} is_fresh,{needs_lease} is_special,size
            ,sum(iif(due>t OR attempts*:is_workers*{comes_alone},{NEVER},size))
                OVER (ORDER BY rank,due,seq ROWS UNBOUNDED PRECEDING) total_size
        FROM (SELECT *,{t} t,{event_size} size FROM {messages} INDEXED BY {m_head})
        -- Without likely(), SQLite may sort the whole group if the statistics show one message in each.
        WHERE likely(group_id=f.group_id)
        ORDER BY rank,due,seq LIMIT min(:depth,(SELECT :count/run_count FROM claim))
    )
    WHERE is_fresh AND total_size-size<(SELECT :bytes/run_count FROM claim)
)
WHERE {of_claim(token)}

-- name: run_claim
-- parameters: token
-- Lease the heads, as claim_heads does. One more column has the followers, for `_unpacked_runs` in
-- core/requests/claimed_rows.pxi. It is not JSON, because escaping large events would cost more than all the rest.
INSERT INTO {messages}(seq,group_id,event,locked_by,lock_expiry)
SELECT head,'','',token,until FROM {claimed_runs}
ON CONFLICT(seq) DO UPDATE SET locked_by=excluded.locked_by, lock_expiry=excluded.lock_expiry, attempts=attempts+1
RETURNING json_array({small_fields()},{claimed_priority},{turn}),event,published_at,(
    SELECT group_concat((
        SELECT json_array(seq,rank,headers,"key",attempts,expires,{exact_time(published_at)})||{SEPARATOR}||event
        FROM {messages} WHERE seq=value
    ),{SEPARATOR})
    FROM json_each((SELECT seqs FROM {followers} WHERE head=seq))
)

-- name: run_claim_leases
-- parameters: token, always
-- Lease the followers at once if one needs that, if the history must record their claim, or on a tight volume.
DELETE FROM {claimed_runs} AND (needs_leases OR seqs='[]' OR :always OR (SELECT keep FROM {state}) IS NOT NULL)

-- fragment: run_rows
-- short: claimed=c unleased=u
SELECT {x},m.attempts+unleased,until,max(g.priority,0),g.turn,m.expires,m.due
FROM (
    SELECT seq,locked_by token,lock_expiry until,0 unleased FROM {messages} INDEXED BY {m_lock}
    WHERE locked_by IS NOT NULL AND {of_claim(locked_by)}
    UNION ALL
    SELECT seq,token,until,1 FROM {following} WHERE is_held AND {of_claim(token)}
) claimed
-- The seq alone would identify the row. But with old statistics, SQLite may then scan the table, so use the index.
CROSS JOIN {messages} m INDEXED BY {m_head} ON m.seq=claimed.seq
    AND (m.group_id,m.rank,m.due)=(SELECT group_id,rank,due FROM {messages} WHERE seq=claimed.seq)
CROSS JOIN {groups} g INDEXED BY {g_key} ON g.group_id=m.group_id AND token GLOB '*+'||g.turn

-- name: run_read
-- parameters: token
-- The messages of the runs of a claim, read after a lost reply. A run is missing if its group was claimed from again.
{run_rows({fields(m.)})}

-- name: run_read_bare
-- parameters: token
-- Like run_read, but without the events, if no caller waits. claim_read_bare says why.
{run_rows({bare_fields})}

-- name: run_leases
-- parameters: tokens
-- Give the followers of these runs their own leases, through the trigger followers_lease. Otherwise their settlements
-- would find no token, and count as lost. After the ack of a whole run, this only removes the run's row.
DELETE FROM {followers} INDEXED BY {f_token} WHERE token IN (SELECT value FROM json_each(:tokens))

-- name: run_ordered_verdict
-- parameters: seqs, lane, runs
-- short: position=x run=r
-- Add the lost acks to lost_a, among those that the client knows to be the first ones of their runs, in order. :runs is
-- {token:[seq,..],..}. :seqs has the seqs of these acks at their positions, and null for other acks.
UPDATE {lane} SET lost_a=(
    SELECT json_group_array(position) FROM (
        SELECT value AS position FROM json_each(lost_a)
        UNION ALL
        SELECT key FROM json_each(:seqs) WHERE value IN (
            SELECT j.value FROM json_each(:runs) run CROSS JOIN json_each(run.value) j
            WHERE NOT EXISTS(SELECT 1 FROM {followers} f WHERE f.token=run.key AND {head_holds(f)})
                AND NOT EXISTS(
                    SELECT 1 FROM {messages} m WHERE m.seq=j.value AND m.locked_by=run.key AND run.key GLOB '*+'||(
                        SELECT turn FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=m.group_id
                    )
                )
        )
    )
)
WHERE lane=:lane
