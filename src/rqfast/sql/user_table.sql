-- Parts of statements on user tables. The inbox package adds the rest.
--
-- parameters: lane

-- name: outcome
-- Same as in queue/outcome.sql. One more column is appended.
UPDATE {state} SET turn=turn RETURNING {of_lane},t,{plain_hint}

-- name: outcome_again
-- The same, read after a lost reply, with a simple hint. One more column and this_lane are appended.
SELECT {results},{t},(SELECT paused=0 AND {any_ready} FROM {state})-1

-- name: picked
-- A JSON list of the ids that a claim picked.
{noted(picked)}

-- name: pick
-- An expression in brackets is appended.
UPDATE {lane} SET picked=

-- name: note_interrupted
-- A JSON list is appended: the picked ids whose last lease has expired. Only operating calls use upto otherwise.
UPDATE {lane} SET upto=

-- name: interrupted
{noted(upto)}

-- name: lose
UPDATE {lane} SET lost_n=

-- name: lost
{lost_others}

-- name: lost_list
{noted(lost_n)}

-- name: now
-- The queue's time.
{t}

-- name: turn
-- Rises with every claim.
{turn}

-- name: where_lane
WHERE lane=:lane

-- name: this_lane
FROM {lane} WHERE lane=:lane
