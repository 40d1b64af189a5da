-- Claiming has three steps. wake_due makes groups claimable. One of claim_any to claim_prefix chooses groups and
-- stamps them. Then claim_heads leases the head of each stamped group, which is its first message.
--
-- The views {any}, {high} and {named} list the groups that can be claimed, with their turn, rowid (r) and id.

-- fragment: wake
UPDATE {groups} INDEXED BY {g_key} SET ready_at=iif(waits_for IS NULL,0,{LIMITED}) WHERE group_id IN ({x})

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

-- fragment: stamp
last_claimed_at={t},
ready_at={t}+:visibility,  -- The group leaves the claimable index until the lease ends.
waits_for=NULL,
turn={turn}

-- fragment: claim_groups
-- Stamp the first groups of the query {x}. The next statement finds them by their ready_at and turn.
UPDATE OR FAIL {groups} INDEXED BY {g_key} SET {stamp}
WHERE group_id IN (
    SELECT id FROM ({x} ORDER BY turn, r LIMIT :count*{going})  -- If the queue is paused, nothing is read.
)

-- name: claim_any
-- parameters: count, visibility
-- Claim the groups that waited longest. The view checks due time, pause and lease before LIMIT applies, so blocked
-- groups never hide others.
{claim_groups(SELECT turn, r, id FROM {any})}

-- fragment: high_of
SELECT turn, r, id FROM {high} WHERE priority={x}

-- name: claim_1
-- parameters: count, visibility
-- Priorities 1 to 4, merged from one index walk each.
{claim_groups({high_of(1)} UNION ALL {high_of(2)} UNION ALL {high_of(3)} UNION ALL {high_of(4)})}

-- name: claim_2
-- parameters: count, visibility
{claim_groups({high_of(2)} UNION ALL {high_of(3)} UNION ALL {high_of(4)})}

-- name: claim_3
-- parameters: count, visibility
{claim_groups({high_of(3)} UNION ALL {high_of(4)})}

-- name: claim_4
-- parameters: count, visibility
{claim_groups({high_of(4)})}

-- fragment: listed_groups
{named} WHERE id IN (SELECT value FROM json_each(:groups))

-- fragment: prefixed_groups
{named} WHERE id>=:bounds->>{bounds.first} AND id<:bounds->>{bounds.end}

-- name: claim_list
-- parameters: count, visibility, groups, min_priority
-- Claim only the groups of a JSON list.
{claim_groups(SELECT turn, r, id FROM {listed_groups} AND priority>=:min_priority)}

-- name: claim_prefix
-- parameters: count, visibility, bounds, min_priority
-- Claim only groups with a prefix. This reads them all, so prefixes.sql takes over if they are many.
{claim_groups(SELECT turn, r, id FROM {prefixed_groups} AND priority>=:min_priority)}

-- fragment: just_stamped
-- True for the groups that claim_groups has stamped. The view {served} has each blocked group's ready_at (until), its
-- turn, and the seq of its head (h). A stamped group is blocked, because its ready_at is the end of the lease.
until={t}+:visibility AND turn={turn}

-- fragment: claimed_priority
-- The priority of a returned message's group. In RETURNING, a column loses its collation. Without the CAST, SQLite
-- would not use the index of {groups} to find the group.
(SELECT max(g.priority,0) FROM {groups} g WHERE g.group_id=CAST({messages}.group_id AS TEXT))

-- fragment: claimed
-- What a claim returns of each message, in the order of core/requests/wire.pxi. `expires` follows.
{fields()},attempts,lock_expiry,{claimed_priority},{turn}

-- fragment: small_fields
-- The small fields of a claimed message, for a JSON list. The CAST is for a group id that harel has stored as a blob,
-- which JSON cannot hold. {x} is the table of group_id, with a dot.
seq,CAST({x}group_id AS TEXT),rank,headers,"key",attempts,expires

-- fragment: new_lease
locked_by=:token, lock_expiry={t}+:visibility, attempts=attempts+1

-- name: claim_heads
-- parameters: token, visibility
-- short: head_seq=h
-- Lease the head of each group just stamped, and return it. head_seq is the column h of the view {served}.
--
-- This is an UPDATE in the form of an INSERT that always conflicts. So it finds each row by seq, whatever the
-- statistics say. A real UPDATE would need INDEXED BY or FROM, which the parser of rqlite v8 rejects. rqlite then
-- applies the statement, but returns no rows (rqlite v8.43.4, command/sql/processor.go, `Process`).
INSERT INTO {messages}(seq,group_id,event)
SELECT head_seq,'',''  -- The empty texts only satisfy NOT NULL. They are never stored.
FROM {served} WHERE {just_stamped} AND head_seq IS NOT NULL
ON CONFLICT(seq) DO UPDATE SET {new_lease}
    -- An earlier claim of this request may have used the same stamp. Skip the heads that it has leased.
    WHERE (locked_by IS NULL OR lock_expiry<{t})  -- A lease is still live at the moment of lock_expiry.
        AND {not_expired({t})}  -- run_timers removes an expired head, and makes its group claimable again.
-- Each returned column costs time in rqlite, so the small fields share one (core/requests/claimed_rows.pxi unpacks it).
-- event and published_at stay outside the list, because JSON would escape the event once more, and round the time.
RETURNING json_array({small_fields()},{claimed_priority},{turn}),event,published_at

-- name: lanes_claim_heads
-- parameters: tokens, visibility
-- short: head_seq=h
-- Like claim_heads, for claims that a hub has merged. :tokens is a JSON list with one token for each message.
INSERT INTO {messages}(seq,group_id,event,locked_by,lock_expiry)
-- Hand out the tokens in the order of the seqs. With any undefined order, the nodes could store different tokens.
SELECT head_seq,0,0,:tokens->>(row_number()OVER(ORDER BY head_seq)-1),t+:visibility
FROM (SELECT head_seq FROM {served} WHERE {just_stamped} ORDER BY head_seq LIMIT 1e4),{state}
WHERE (
    -- Skip heads that are leased or expired here, and not in ON CONFLICT as claim_heads does. Otherwise they would use
    -- up a token. A NULL in lock_expiry or expires passes its test.
    SELECT lock_expiry<t IS NOT 0 FROM {messages}  -- A join here could scan the table.
    WHERE seq=head_seq AND max(attempts,expires>t)IS NOT 0
)
ON CONFLICT(seq) DO UPDATE SET locked_by=excluded.locked_by, lock_expiry=excluded.lock_expiry, attempts=attempts+1
    WHERE excluded.locked_by>''  -- Skip heads for which no token is left.
RETURNING {claimed},expires,locked_by

-- fragment: claim_rows
SELECT {x},m.attempts,m.lock_expiry,max(g.priority,0),g.turn,m.expires
FROM {messages} m INDEXED BY {m_lock}
LEFT JOIN {groups} g INDEXED BY {g_key} ON g.group_id=m.group_id
WHERE m.locked_by IS NOT NULL AND m.locked_by=:token
ORDER BY m.seq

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

-- name: tidy
-- A group's ready_at can be too early, which leaves a blocked group in the index of claimable ones. Each claim must
-- then skip it. This corrects some such groups at a time, and is sent after a claim that found too little.
UPDATE {groups} INDEXED BY {g_key} SET ready_at={ready_at}
WHERE group_id IN (
    SELECT g.group_id FROM {groups} g INDEXED BY {g_ready}
    WHERE g.ready_at=0
    ORDER BY g.turn,g.rowid LIMIT 500
)

-- name: tidy_high
-- parameters: min_priority
-- Like tidy, after a claim with min_priority.
UPDATE {groups} INDEXED BY {g_key} SET ready_at={ready_at}
WHERE group_id IN (
    SELECT group_id FROM {groups} INDEXED BY {g_pri}
    WHERE ready_at=0 AND priority<>0 AND priority>=:min_priority
    ORDER BY priority,turn,rowid LIMIT 500
)
