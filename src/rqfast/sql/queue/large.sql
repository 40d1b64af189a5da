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

-- name: publish_bound_rows
-- parameters: lane
-- Adds to publish_full. Each pair is a bound_row and its event. The pairs follow :lane.
INSERT INTO {storing} SELECT :lane,{t},column1->>{bound_row.position},column1->{bound_row.row},column2
FROM {bound_pairs} WHERE column1 IS NOT NULL
