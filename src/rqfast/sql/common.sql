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

-- fragment: head
-- The first message of group g in claim order, as k.
FROM {messages} k INDEXED BY {m_head} WHERE k.group_id=g.group_id ORDER BY k.rank,k.due,k.seq LIMIT 1

-- fragment: live
-- True if group g has a live lease or a parked message at {x}.
EXISTS(
    SELECT 1 FROM {messages} l INDEXED BY {m_lock}
    WHERE l.group_id=g.group_id AND l.locked_by IS NOT NULL AND l.lock_expiry>={x}
)

-- fragment: ready_at
-- When a group can be claimed, or 0 for now. The value may be too early, but never too late. Always compute it with
-- this fragment.
CASE WHEN paused THEN {PAUSED} ELSE coalesce( {lock_end}, {head_ready_at},{EMPTY}) END

-- fragment: lock_end
-- When the live lease or the parking of a group ends. NULL if it has neither.
(
    SELECT max(l.lock_expiry) FROM {messages} l INDEXED BY {m_lock}
    WHERE l.group_id={groups}.group_id AND l.locked_by IS NOT NULL AND l.lock_expiry>={t}
)

-- fragment: head_ready_at
-- When the first message of a group can be claimed. NULL if there is none.
(
    SELECT iif(k.due>{t},k.due,{LIMITED}*(waits_for NOTNULL))  -- 0 if it is due and waits for no limit.
    FROM {messages} k INDEXED BY {m_head}
    WHERE k.group_id={groups}.group_id
    ORDER BY k.rank,k.due,k.seq LIMIT 1
)

-- fragment: drain
-- Delete groups that are empty and not paused. Runs after ready_at was computed.
DELETE FROM {groups} INDEXED BY {g_due}
WHERE ready_at={EMPTY}
    AND ready_at<>0  -- SQLite uses a partial index only if the statement repeats its condition.

-- fragment: not_expired
-- True unless a message has expired at {x}. One that was claimed before, or whose `expires` is NULL, never does.
ifnull(attempts OR expires>{x},1)
