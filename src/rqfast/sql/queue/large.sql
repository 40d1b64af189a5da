-- Publishing large events. Inside a JSON parameter, an event is escaped and parsed twice. These statements bind each
-- event instead. core/requests/bound_events.pxi decides when, and repeats them for each 100 messages.

-- fragment: ten_times
{x},{x},{x},{x},{x},{x},{x},{x},{x},{x}

-- fragment: bound_pairs
-- A table of 100 pairs of parameters, as column1 and column2. Unused pairs are NULL, so the text never changes.
(VALUES{ten_times({ten_times((?,?))})})

-- name: publish_bound
-- Takes the place of publish_plain. Each pair is a group and an event. The seqs follow the order of the pairs.
INSERT OR FAIL INTO {messages}(group_id,event,due,published_at)
SELECT column1, column2, {t}, {t} FROM {bound_pairs}
WHERE column1 IS NOT NULL

-- name: publish_bound_events
-- parameters: lane
-- After publish_full, fill in the events that its rows left empty. Each pair is the position of a row and its event.
-- The pairs follow :lane. The INSERT always conflicts, as in claim_heads.
INSERT INTO {messages}(seq,group_id,event)
SELECT {first_seq}+column1,'',column2 FROM {bound_pairs}
WHERE (SELECT 1 FROM {messages} m WHERE m.seq={first_seq}+column1)  -- Dedup or a lost ack may have dropped the row.
ON CONFLICT(seq) DO UPDATE SET event=excluded.event
