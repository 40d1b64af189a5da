-- How each transaction ends. It returns the results of the request, the time, and a hint. The client uses the hint to
-- send its next claim at once, or to poll first.

-- fragment: any_ready
-- True if any group is marked claimable.
EXISTS(SELECT 1 FROM {groups} g INDEXED BY {g_ready} WHERE g.ready_at=0)

-- fragment: extra_hint
-- The bits that are added to each hint. Priorities are below 1,000. The columns are those of {state}.
{TIMER_DUE}*ifnull(next_timer<=t,0)+{limit_hint}

-- fragment: plain_hint
-- 0 if a claim may find work, else -1.
(paused=0 AND {any_ready})-1+{extra_hint}

-- fragment: work_hint
-- The highest priority among claimable groups, or -1 if there are none.
(
    SELECT iif(paused,-1,coalesce(
        (
            SELECT g.priority FROM {groups} g INDEXED BY {g_pri}
            WHERE g.ready_at=0 AND g.priority<>0
            ORDER BY g.priority DESC LIMIT 1
        )
        ,{any_ready}-1
    ))+{extra_hint}
    FROM {state}
)

-- fragment: results
-- The results in a lane's row as JSON: the request's number, the base of its seqs and the lost settlements.
json_array(n,base,json(lost_a),json(lost_n))

-- fragment: of_lane
-- parameters: lane
{noted({results})}

-- name: outcome
-- parameters: lane
-- End a request. The UPDATE changes nothing. /db/execute returns rows only for RETURNING, but /db/request prepares each
-- statement three times. If a server returns no rows, the client reads outcome_again.
UPDATE {state} SET turn=turn RETURNING {of_lane},t,{plain_hint}

-- name: outcome_high
-- parameters: lane
-- The same for a claim with min_priority.
UPDATE {state} SET turn=turn RETURNING {of_lane},t,{work_hint}

-- name: outcome_again
-- parameters: lane
-- The same, read after a lost reply.
SELECT {results},{t},{work_hint} FROM {lane} WHERE lane=:lane
