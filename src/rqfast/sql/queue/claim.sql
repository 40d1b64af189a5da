-- Claiming has three steps. wake_due makes groups claimable. One of claim_any to claim_prefix chooses groups, and gives
-- each a lease of its head, which is its first message. Then claim_heads reads these messages.
--
-- The views {any}, {high} and {named} list the groups that can be claimed, with their turn, rowid (r) and id.
--
-- parameters: count, visibility, groups, min_priority, token

-- fragment: wake
-- The head is already right, unless somebody has deleted it by hand. That then blocks the group for only one lease.
UPDATE {groups} AS g INDEXED BY {g_key} SET ready_at=iif(waits_for IS NULL,0,{LIMITED}),{new_head(g)}
WHERE group_id IN ({x}) AND {all_exist({claimed})}

-- name: wake_due
-- parameters: count
-- Make groups claimable when their lease, parking or delay has ended.
{wake(
    SELECT f.group_id FROM {groups} f INDEXED BY {g_due}
    WHERE f.ready_at<>0 AND f.ready_at<={t}
    ORDER BY f.ready_at,f.rowid
    -- :count is a little more than the claims need. Waking 100,000 groups at once would stall the commit.
    -- Without +0, SQLite would compile the statement again once :count is bound, to plan with its value
    -- (SQLite 3.53.2, `sqlite3ExprIsInteger`, called by `computeLimitRegisters`).
    LIMIT :count+0
)}

-- fragment: new_lease
-- Lease a group's head with the token {x}. The group leaves the claimable index until the lease ends.
(last_claimed_at,ready_at,turn)=(SELECT t,t+:visibility,turn FROM {state}),waits_for=NULL,newest=NULL
,(token,lease_end,leased)=(
    SELECT {x},t+:visibility,head FROM {state}
    -- A head that expired before any claim gets no lease. run_timers removes it, and makes its group claimable again.
    WHERE head=leased OR NOT EXISTS(SELECT 1 FROM {notes} WHERE seq=head AND attempts=0 AND expires<=t)
)

-- fragment: all_exist
-- True, and reads nothing. But the statement fails if the view {x} or one of its tables is missing, which rolls the
-- request back. If only a statement with RETURNING failed, rqlite v8 would commit the rest.
(1 OR EXISTS(SELECT 1 FROM {x}))

-- fragment: claim_groups
-- Claim the first groups of the query {x}.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET {new_lease(:token)}
WHERE group_id IN (
    SELECT id FROM ({x} ORDER BY turn, r LIMIT :count*{going})  -- If the queue is paused, nothing is read.
)

-- name: claim_any
-- Claim the groups that waited longest. The view checks due time, pause and lease before LIMIT applies, so blocked
-- groups never hide others.
{claim_groups(SELECT turn, r, id FROM {any})}

-- fragment: of_priorities
-- Merge one walk of an index for each priority, from :min_priority on. The query {x} has groups with any of them.
WITH p AS NOT MATERIALIZED (SELECT * FROM {x})
{of_priority(1)} UNION ALL {of_priority(2)} UNION ALL {of_priority(3)} UNION ALL {of_priority(4)}

-- fragment: of_priority
SELECT * FROM p WHERE priority={x} AND :min_priority<={x}

-- name: claim_high
{claim_groups({of_priorities({high})})}

-- fragment: listed_groups
{named} WHERE id IN (SELECT value FROM json_each(:groups))

-- fragment: prefixed_groups
{named} WHERE id>=:bounds->>{bounds.first} AND id<:bounds->>{bounds.end}

-- name: claim_list
-- Claim only the groups of a JSON list.
{claim_groups(SELECT turn, r, id FROM {listed_groups} AND priority>=:min_priority)}

-- name: claim_prefix
-- parameters: count, visibility, bounds, min_priority, token
-- Claim only groups with a prefix. This reads them all, so prefixes.sql takes over if they are many.
{claim_groups(SELECT turn, r, id FROM {prefixed_groups} AND priority>=:min_priority)}

-- fragment: just_claimed
-- The groups, as g, that the claim with this token has leased.
{groups} g INDEXED BY {g_due} WHERE ready_at<>0 AND ready_at={t}+:visibility AND token=:token

-- fragment: blocked_heads
-- The same for a view, whose reader adds the time and the token. n has the notes of the head.
FROM {groups} g INDEXED BY {g_due} LEFT JOIN {notes} n ON n.seq=head WHERE ready_at<>0

-- fragment: head_json
-- The small fields of a claimed head, and then {x}. Each returned column costs time in rqlite, so they share one
-- (core/requests/claimed_rows.pxi). The CAST is for a group id that harel has stored as a blob, which JSON cannot hold.
(
    SELECT json_array(
        seq,CAST(group_id AS TEXT),rank,headers,"key",1+ifnull(attempts,0),expires,max(priority,0),turn{x}
    )
    FROM {messages} WHERE seq=head
)

-- fragment: head_columns
-- event and published_at stay outside the list, because JSON would escape the event once more, and round the time.
fields,(SELECT event FROM {messages} WHERE seq=head),(SELECT published_at FROM {messages} WHERE seq=head)

-- fragment: deliver
-- Return the heads that were just leased with a token for which {x} is true.
INSERT INTO {delivering} SELECT fields,head,r FROM {claimed} WHERE until={t}+:visibility AND {x}
RETURNING {head_columns}

-- name: claim_heads
-- parameters: token, visibility
{deliver(token=:token)}

-- name: claim_select
-- parameters: token, visibility
-- The same for a file, which needs no RETURNING.
SELECT {head_columns} FROM {claimed}
WHERE until={t}+:visibility AND token=:token AND (SELECT 1 FROM {messages} WHERE seq=head)

-- name: lanes_tokens
-- parameters: token, visibility, tokens
-- Claims that a hub has merged lease their groups with one token. Give each group one from the JSON list :tokens.
UPDATE {groups} INDEXED BY {g_due} SET token=own_token
-- With an undefined order, the nodes could store different tokens.
FROM (SELECT rowid AS r,:tokens->>(row_number() OVER (ORDER BY head)-1) AS own_token FROM {just_claimed})
WHERE ready_at<>0 AND ready_at={t}+:visibility AND {groups}.rowid=r

-- name: lanes_claim_heads
-- parameters: tokens, visibility
-- Like claim_heads, with the token of each.
{deliver(token IN (SELECT value FROM json_each(:tokens)))},(SELECT token FROM {groups} WHERE rowid=r)

-- fragment: claim_columns
-- A claimed message m, in the order of core/requests/wire.pxi. {x} are its fields.
SELECT {x},attempts,g.lease_end,m.priority,turn,expires

-- fragment: claim_rows
{claim_columns({x})}
FROM (SELECT leased,lease_end,turn FROM {groups} INDEXED BY {g_running} WHERE lease_end IS NOT NULL AND token=:token) g
CROSS JOIN {queued} m ON {has_seq(leased)}

-- name: claim_read
-- parameters: token
-- The messages of a claim, read after a lost reply.
{claim_rows({fields(m.)})}

-- fragment: bare_fields
-- The fields of the message m without its event and headers, which are not needed to unclaim it.
m.seq,m.group_id,'',m.rank,NULL,m.published_at,m."key"

-- name: claim_read_bare
-- parameters: token
-- Like claim_read, if no caller waits and the messages are only unclaimed. The reply may have been lost because the
-- events were too large for the link. Reading them again would hold up later calls.
{claim_rows({bare_fields})}

-- fragment: tidy_groups
UPDATE {groups} AS g INDEXED BY {g_key} SET ready_at={ready_at(g)} WHERE group_id IN ({x} LIMIT 500)

-- name: tidy
-- A group's ready_at can be too early, which leaves a blocked group in the index of claimable ones. Each claim must
-- then skip it. This corrects some such groups at a time, and is sent after a claim that found too little.
{tidy_groups(SELECT group_id FROM {groups} INDEXED BY {g_ready} WHERE ready_at=0 ORDER BY turn,rowid)}

-- name: tidy_high
-- parameters: min_priority
-- Like tidy, after a claim with min_priority.
{tidy_groups(
    SELECT group_id FROM {groups} INDEXED BY {g_pri} WHERE ready_at=0 AND priority<>0 AND priority>=:min_priority
    ORDER BY priority,turn,rowid
)}
