-- Constants and fragments that several files use. docs/internals/sql.md explains the notation.
--
-- {messages}, {groups} and so on are the tables, indexes and views of one queue (schema.sql). Times are REAL
-- seconds of the queue's clock. No statement uses the server's time, random numbers or row order, so every node makes
-- the same change.
--
-- Many parameters are JSON lists of rows. In json_each, `key` is the position of a row and `value` is the row.
-- core/requests/wire.pxi has the fields of the rows that the core sends, and the constants that it shares with the SQL.

-- fragment: NEVER
-- Later than any time.
9e15

-- fragment: PAUSED
-- The ready_at of a paused group. It is above EMPTY, which is above LIMITED, which is above any time.
9e15

-- fragment: EMPTY
-- The ready_at of a group without messages.
8e15

-- fragment: LIMITED
-- The ready_at of a group that waits for a limit.
7e15

-- row: bounds
-- The groups with a prefix have ids from `first` to before `end`.
first, end

-- row: wrapped
value

-- fragment: unwrap
-- The value of the parameter {x}, which is a JSON list of one item. Names are never bound directly, because the server
-- would turn X'61' into a blob.
{x}->>{wrapped.value}

-- fragment: t
-- The queue's time, which only moves forward.
(SELECT t FROM {state})

-- fragment: look_at
-- parameters: now
-- The time for a read, which cannot move the clock: the later of the client's estimate and the queue's time.
max(:now,{t})

-- fragment: turn
-- The turn that the claims of this transaction give to their groups.
(SELECT turn FROM {state})

-- fragment: fresh_turn
-- The turn of a new group.
(SELECT fresh FROM {state})

-- fragment: going
-- 0 while the whole queue is paused, else 1.
(SELECT 1-paused FROM {state})

-- fragment: last_seq
-- The last assigned seq.
coalesce((SELECT seq FROM sqlite_sequence WHERE name='{messages}'),0)

-- fragment: noted
-- What this request has saved in the column {x} of its lane.
(SELECT {x} FROM {lane} WHERE lane=:lane)

-- fragment: fields
-- All that is copied and shown of each message, in the order of `FIELDS` in core/requests/wire.pxi. {x} is the table,
-- with a dot. ("key" is quoted, or rqlite v8 would not recognize RETURNING.)
{x}seq,{x}group_id,{x}event,{x}rank,{x}headers,{x}published_at,{x}"key"

-- fragment: due_of
-- When the row {x} of the messages is due.
ifnull((SELECT due FROM {notes} WHERE seq={x}.seq),{x}.due)

-- fragment: is_place_of
(group_id,rank,due,seq)=({x}.group_id,{x}.rank,{due_of({x})},{x}.seq)

-- fragment: has_seq
-- Finds the place of the message with the seq {x}, also in the view {queued}.
(group_id,rank,due,seq)=(SELECT m.group_id,m.rank,{due_of(m)},m.seq FROM {messages} m WHERE m.seq={x})

-- fragment: with_lease
-- Joins a place k with its notes n and its group g.
LEFT JOIN {notes} n ON n.seq=k.seq LEFT JOIN {groups} g INDEXED BY {g_key} ON g.group_id=k.group_id

-- fragment: is_leased
-- 1 if the lease of group g covers the place k, even if it has ended. Else 0.
((k.seq=g.leased OR {in_run(g)}) IS 1)

-- fragment: first_of
-- The first place, as k, of the group with the id {x}.
FROM {places} k WHERE k.group_id={x} ORDER BY k.rank,k.due,k.seq LIMIT 1

-- fragment: parked_at
-- The notes of the messages that are parked at the time {x}.
{notes} INDEXED BY {n_parked} WHERE parked_until>={x}

-- fragment: live
-- True if group g has a live lease or a parked message at {x}.
(g.lease_end>={x} IS 1 OR EXISTS(SELECT 1 FROM {parked_at({x})} AND group_id=g.group_id))

-- fragment: claimable
-- True if group g can be claimed at {x}. Its ready_at does not prove that, because it may be too early.
g.paused=0 AND g.head_due<={x} AND NOT {live({x})}

-- fragment: ready_at
-- When group {x} can be claimed, or 0 for now. The value may be too early, but never too late.
CASE WHEN paused THEN {PAUSED} WHEN lease_end>={t} THEN lease_end ELSE {unleased_ready_at({x})} END

-- fragment: unleased_ready_at
coalesce(
    (SELECT max(parked_until) FROM {parked_at({t})} AND group_id={x}.group_id)
    ,(SELECT iif(k.due>{t},k.due,{LIMITED}*(waits_for NOTNULL)) {first_of({x}.group_id)})
    ,{EMPTY}
)

-- fragment: new_head
(head,head_due)=(SELECT k.seq,k.due {first_of({x}.group_id)})

-- fragment: refresh
-- What to set in group {x} when it has gained or lost messages.
{new_head({x})},ready_at={ready_at({x})}

-- fragment: no_lease
token=NULL,lease_end=NULL,leased=NULL,newest=NULL

-- fragment: free
-- What to set in group {x} when its lease is settled.
{no_lease},{new_head({x})},ready_at=iif(paused,{PAUSED},{unleased_ready_at({x})})

-- fragment: interrupt
-- End a lease without a settlement. Naming last_claimed_at fires the trigger {interrupted}, as a claim does.
{no_lease},last_claimed_at=last_claimed_at

-- fragment: lease_is_empty
-- True for a group whose lease covers no message any more, or that has no lease.
NOT EXISTS(SELECT 1 FROM {messages} WHERE seq=leased)

-- fragment: drain
-- Delete groups that are empty and not paused. Runs after ready_at was computed.
DELETE FROM {groups} INDEXED BY {g_due}
WHERE ready_at={EMPTY}
    AND ready_at<>0  -- SQLite uses a partial index only if the statement repeats its condition.
