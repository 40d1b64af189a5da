-- Sets, removes and lists limits. queue/limits.sql enforces them. calls.sql explains the parameters.
--
-- parameters: lane, limit, _, _, _, step_size

-- row: limit
prefix, upto, running, claims, seconds

-- operation: limit
limit_set, limit_trim, limit_count, limit_sizes_clear, limit_sizes_fill,
m_running, occupied, room, limit_claim_drop, limit_claim, limit_refuse_drop, limit_refuse, limit_old

-- operation: limit_rate
limit_set, limit_trim, limit_count, limit_sizes_clear, limit_sizes_fill,
m_running, occupied, room, limit_claim_drop, limit_claim, limit_refuse_drop, limit_refuse, limit_old,
limit_log, limit_drop

-- operation: end_limit
limit_remove, limit_uncount, limit_forget, limit_sizes_clear, limit_sizes_fill, limit_step, limit_wake, operate_ready

-- name: limit_set
INSERT INTO {limits}(prefix,upto,running,claims,seconds)
SELECT :limit->>{limit.prefix},:limit->>{limit.upto}
    ,:limit->>{limit.running},:limit->>{limit.claims},:limit->>{limit.seconds}
WHERE 1
ON CONFLICT(prefix) DO UPDATE SET
    running=excluded.running, claims=excluded.claims, seconds=excluded.seconds,
    again=iif(again IS NULL,NULL,0)  -- If groups wait, try them at once.

-- name: limit_trim
-- Claims are only logged if their number is limited.
DELETE FROM {limit_claims} WHERE prefix=:limit->>{limit.prefix} AND :limit->>{limit.claims} IS NULL

-- name: limit_count
-- The next claim computes the number of places.
INSERT OR REPLACE INTO {limit_counts}(prefix) SELECT :limit->>{limit.prefix}

-- name: limit_remove
DELETE FROM {limits} WHERE prefix=:limit->>{limit.prefix}

-- name: limit_uncount
DELETE FROM {limit_counts} WHERE prefix=:limit->>{limit.prefix}

-- name: limit_forget
DELETE FROM {limit_claims} WHERE prefix=:limit->>{limit.prefix}

-- name: limit_step
-- Save the next groups that waited for the removed limit.
UPDATE {lane} SET (upto,picked)=(
    SELECT iif(count(*)=:step_size,1,NULL),json_group_array(id) FROM (
        SELECT g.group_id AS id FROM {groups} g INDEXED BY {g_wait}
        WHERE g.waits_for=:limit->>{limit.prefix} AND g.paused=0
        ORDER BY g.priority DESC,g.turn,g.rowid LIMIT :step_size
    )
)
WHERE lane=:lane

-- name: limit_wake
UPDATE {groups} INDEXED BY {g_key} SET waits_for=NULL WHERE group_id IN (SELECT value FROM {picked})

-- name: limit_sizes_clear
DELETE FROM {limit_sizes}

-- name: limit_sizes_fill
INSERT OR IGNORE INTO {limit_sizes}(size) SELECT length(prefix) FROM {limits}

-- fragment: is_claim
-- Only claims give a group the current turn.
NEW.turn={turn}

-- name: limit_log
-- since: 4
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
-- since: 4
-- needed if: EXISTS(SELECT 1 FROM {limits} WHERE claims IS NOT NULL)
-- Keep only the claims that count.
CREATE TRIGGER IF NOT EXISTS {limit_drop} AFTER INSERT ON {limit_claims}
BEGIN
    DELETE FROM {limit_claims}
    WHERE prefix=NEW.prefix AND at<=NEW.at-(SELECT l.seconds FROM {limits} l WHERE l.prefix=NEW.prefix);
END

-- name: limit_old
-- since: 4
-- needed if: EXISTS(SELECT 1 FROM {limits})
-- Legacy workers cannot wait for a limit. Their claims of such groups are refused as in compat.sql.
CREATE TRIGGER IF NOT EXISTS {limit_old} BEFORE UPDATE OF locked_by ON {messages}
WHEN NEW.locked_by NOT GLOB '~*' AND NEW.locked_by<>{PARKED} AND (SELECT busy FROM {state})=0
    AND EXISTS(SELECT 1 FROM {limits_of(NEW.group_id)})
BEGIN
    UPDATE {groups} SET last_claimed_at=max(last_claimed_at,NEW.lock_expiry)
    WHERE rowid=(SELECT g.rowid FROM {groups} g INDEXED BY {g_key} WHERE g.group_id=NEW.group_id);
    SELECT RAISE(IGNORE);
END

-- name: limited_prefixes
-- The groups whose leases should not be held ahead, and whether that is urgent. A rate counts claims, so messages that
-- pile up in a client would start faster than it allows. While the queue is paused, it is urgent for all groups.
SELECT prefix,claims IS NOT NULL FROM {limits} UNION ALL SELECT '',1 FROM {state} WHERE paused

-- name: lines_due
-- parameters: after, until
-- When lines become due within this time. The clock of a TestWorker must not stop just before.
SELECT again FROM {limits} INDEXED BY {l_again} WHERE again>:after AND again<=:until

-- name: limit_there
-- parameters: limit
-- 1 if the limit exists, or if its removal is not finished.
SELECT EXISTS(SELECT 1 FROM {limits} WHERE prefix=:limit->>{limit.prefix})
    OR EXISTS(SELECT 1 {in_line(:limit->>{limit.prefix})})

-- name: limits
-- parameters: now
-- All limits, with their running groups and the claims in their time.
SELECT lim.prefix,lim.running,lim.claims,lim.seconds
    ,(SELECT count(DISTINCT r.id) {running_now}),(SELECT count(*) {claimed_now})
FROM {limits} lim
ORDER BY lim.prefix

-- name: stats_waiting
-- parameters: now
-- How many groups wait for each reached limit, also while the whole queue is paused. The result is a JSON object.
{with_reached(1)}, {tally(0)}
SELECT iif(EXISTS(SELECT 1 FROM reached),(
    SELECT json_group_object(limited_by,n)
    FROM (SELECT limited_by,sum(n) AS n FROM tally WHERE limited_by IS NOT NULL GROUP BY limited_by)
),json_object())
