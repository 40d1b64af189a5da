-- Sets, removes and lists limits. queue/limits.sql enforces them. calls.sql explains the parameters.
--
-- parameters: lane, limit, _, _, _, step_size

-- row: limit
prefix, upto, running, claims, seconds

-- operation: limit
-- Only the first limit creates objects. Each change of the schema makes all other connections read it again.
limit_set, limit_trim, limit_count, limit_size, room, limit_claim, limit_refuse

-- operation: limit_rate
limit_set, limit_trim, limit_count, limit_size, room, limit_claim, limit_refuse, limit_log, limit_drop

-- operation: end_limit
-- The limit's row stays while groups wait for it. So the timers free them if the removal is interrupted.
limit_wake, limit_end, limit_uncount, limit_forget, limit_unsize, limit_step, ended_forget, timer_next

-- name: limit_set
REPLACE INTO {limits}(prefix,upto,running,claims,seconds,again)
SELECT :limit->>{limit.prefix},:limit->>{limit.upto}
    ,:limit->>{limit.running},:limit->>{limit.claims},:limit->>{limit.seconds}
    -- If groups wait, try them at once.
    ,(SELECT 0 FROM {limits} WHERE prefix=:limit->>{limit.prefix} AND (again IS NOT NULL OR ended))

-- name: limit_trim
-- Claims are only logged if their number is limited.
DELETE FROM {limit_claims} WHERE prefix=:limit->>{limit.prefix} AND :limit->>{limit.claims} IS NULL

-- name: limit_count
-- The next claim computes the number of places.
INSERT OR REPLACE INTO {limit_counts}(prefix) SELECT :limit->>{limit.prefix}

-- name: limit_end
UPDATE {limits} SET ended=1, running=NULL, claims=NULL, seconds=NULL, again=NULL WHERE prefix=:limit->>{limit.prefix}

-- name: limit_uncount
DELETE FROM {limit_counts} WHERE prefix=:limit->>{limit.prefix}

-- name: limit_forget
DELETE FROM {limit_claims} WHERE prefix=:limit->>{limit.prefix}

-- fragment: free_line
-- Free the next groups that wait for the removed limit {x}.
UPDATE {groups} INDEXED BY {g_key} SET waits_for=NULL, ready_at=iif(ready_at={LIMITED},0,ready_at)
WHERE group_id IN (SELECT group_id {in_line({x})} ORDER BY {line_order} LIMIT :step_size)

-- name: limit_wake
{free_line(:limit->>{limit.prefix})}

-- name: limit_step
-- Another step follows while groups wait.
UPDATE {lane} SET upto=nullif(EXISTS(SELECT 1 {in_line(:limit->>{limit.prefix})}),0) WHERE lane=:lane

-- fragment: ended_limits
{limits} INDEXED BY {l_ended} WHERE ended=1

-- name: ended_wake
-- This statement and the next are one step of an interrupted removal.
{free_line((SELECT min(prefix) FROM {ended_limits}))}

-- name: ended_forget
DELETE FROM {ended_limits} AND NOT EXISTS(SELECT 1 {in_line({limits}.prefix)})

-- name: limit_size
INSERT OR IGNORE INTO {limit_sizes}(size) SELECT length(:limit->>{limit.prefix})

-- name: limit_unsize
DELETE FROM {limit_sizes} WHERE size=length(:limit->>{limit.prefix})
    AND NOT EXISTS(SELECT 1 FROM {limits} WHERE length(prefix)=length(:limit->>{limit.prefix}) AND NOT ended)

-- fragment: is_claim
-- Only claims give a group the current turn.
NEW.turn={turn}

-- name: limit_log
-- needed if: EXISTS(SELECT 1 FROM {limits} WHERE claims IS NOT NULL)
-- Log each claim if their number is limited.
CREATE TRIGGER IF NOT EXISTS {limit_log} AFTER UPDATE OF turn ON {groups} WHEN {is_claim}
BEGIN
    INSERT INTO {limit_claims}(prefix,at,number)
    SELECT l.prefix,{t},1+ifnull((SELECT c.number {last_claim(l)}),0)
    FROM {limits_of(NEW.group_id)}
    WHERE l.claims IS NOT NULL;
END

-- name: limit_drop
-- needed if: EXISTS(SELECT 1 FROM {limits} WHERE claims IS NOT NULL)
-- Keep only the claims that count.
CREATE TRIGGER IF NOT EXISTS {limit_drop} AFTER INSERT ON {limit_claims}
BEGIN
    DELETE FROM {limit_claims}
    WHERE prefix=NEW.prefix AND at<=NEW.at-(SELECT l.seconds FROM {limits} l WHERE l.prefix=NEW.prefix);
END

-- name: limited_prefixes
-- The groups whose leases should not be held ahead, and whether that is urgent. A rate counts claims, so messages that
-- pile up in a client would start faster than it allows. While the queue is paused, it is urgent for all groups.
SELECT json_group_array(prefix),json_group_array(prefix) FILTER(WHERE is_urgent) FROM (
    SELECT prefix,claims IS NOT NULL AS is_urgent FROM {limits} WHERE NOT ended
    UNION ALL
    SELECT '',1 FROM {state} WHERE paused
)

-- name: lines_due
-- parameters: after, until
-- When lines become due within this time. The clock of a TestWorker must not stop just before.
SELECT again FROM {limits} INDEXED BY {l_again} WHERE again>:after AND again<=:until

-- name: limit_there
-- parameters: limit
-- 1 if the limit exists, or if its removal is not finished.
SELECT EXISTS(SELECT 1 FROM {limits} WHERE prefix=:limit->>{limit.prefix})

-- name: limits
-- parameters: now
-- All limits, with their running groups and the claims in their time.
SELECT lim.prefix,lim.running,lim.claims,lim.seconds
    ,(SELECT count(*) {running_now}),(SELECT count(*) {claimed_now})
FROM {limits} lim WHERE NOT ended
ORDER BY lim.prefix

-- name: stats_waiting
-- parameters: now
-- How many groups wait for each reached limit, also while the whole queue is paused. The result is a JSON object.
{with_reached(1)}, {tally(0)} {waiting_by_limit}

-- fragment: waiting_by_limit
SELECT iif(EXISTS(SELECT 1 FROM reached),(
    SELECT json_group_object(limited_by,n)
    FROM (SELECT limited_by,sum(n) AS n FROM tally WHERE limited_by IS NOT NULL GROUP BY limited_by)
),json_object())
