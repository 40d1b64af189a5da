-- Counts the claims under each limit, and refuses those that would exceed it. lines.sql decides which group is next.
--
-- Triggers do this, so it holds for the clients of every version, and a queue without limits pays nothing. SQLite
-- compiles them with each claim, so they are short. operate/limits.sql creates them with the first limit.

-- fragment: limits_of
-- The limits of group {x}, as l.
{limit_sizes} s CROSS JOIN {limits} l ON l.prefix=substr({x},1,s.size) AND s.size<=length({x})

-- fragment: running_under
-- The leases of running groups under limit {x}.
FROM {leased} r WHERE r.id>={x}.prefix AND r.id<{x}.upto

-- fragment: again
-- When group g can be tried if it waits for a limit, else NULL.
(SELECT l.again FROM {limits} l WHERE l.prefix=g.waits_for)

-- name: m_running
-- since: 4.1
-- comes with: limit_claim
-- needed if: {counts_by_room}
-- Leases without the parked messages, of which there can be many.
CREATE INDEX IF NOT EXISTS {m_running} ON {messages}(group_id,lock_expiry) WHERE locked_by<>{PARKED}

-- fragment: counts_by_room
-- True unless the triggers are missing, or an older client has created its own.
EXISTS(SELECT 1 FROM sqlite_master WHERE type='trigger' AND instr(sql,'{room}'))

-- name: occupied
-- since: 4.1
-- comes with: limit_claim
-- needed if: {counts_by_room}
CREATE VIEW IF NOT EXISTS {occupied} AS
SELECT group_id AS id, lock_expiry AS until FROM {messages} INDEXED BY {m_running}
WHERE locked_by<>{PARKED} AND lock_expiry>={t}

-- name: room
-- since: 4.1
-- comes with: limit_claim
-- needed if: {counts_by_room}
-- Each limit with its free places.
CREATE VIEW IF NOT EXISTS {room} AS
SELECT prefix,upto,again,{places_and_until(FROM {occupied} r WHERE id>=prefix AND id<upto)} FROM {limits} l

-- name: limit_claim_drop
-- Older clients create other triggers under the same names.
DROP TRIGGER IF EXISTS {limit_claim}

-- name: limit_claim
-- since: 4
-- changed: 4.1
-- needed if: EXISTS(SELECT 1 FROM {limits})
-- Take a place of each limit of a claimed group. If one has none, skip the group.
CREATE TRIGGER IF NOT EXISTS {limit_claim} BEFORE UPDATE OF turn ON {groups} WHEN {is_claim}
BEGIN
    INSERT INTO {limit_counts}(prefix,turn,tried,places)
    -- A line that is due must be served first, or this group would jump it. Here, `places` is 0 in that case.
    SELECT prefix,NEW.turn,OLD.rowid,again>{t} IS NOT 0 OR again={OPEN} FROM {limits_of(NEW.group_id)} WHERE 1
    ON CONFLICT DO UPDATE SET turn=NEW.turn,tried=OLD.rowid,places=iif(
        -- What a turn has claimed has no lease yet. So the places are counted only at the first claim of a turn, and
        -- only if few are left.
        turn=NEW.turn
        ,places
        ,excluded.places*iif(places>9,places,(SELECT places FROM {room} WHERE prefix=excluded.prefix))
    )-1;
    SELECT RAISE(IGNORE) FROM {limit_sizes} CROSS JOIN {limit_counts} ON prefix=substr(NEW.group_id,1,size)
    WHERE places<0;
END

-- name: limit_refuse_drop
DROP TRIGGER IF EXISTS {limit_refuse}

-- name: limit_refuse
-- since: 4
-- changed: 4.1
-- needed if: EXISTS(SELECT 1 FROM {limits})
-- A line begins when the last place is taken. A group that was skipped joins it, and makes it due.
CREATE TRIGGER IF NOT EXISTS {limit_refuse} AFTER UPDATE OF places ON {limit_counts} WHEN NEW.places<1
BEGIN
    UPDATE {groups} SET ready_at={LIMITED}, waits_for=NEW.prefix WHERE rowid=NEW.tried AND NEW.places<0;
    UPDATE {limits} SET again={t} WHERE prefix=NEW.prefix AND (again IS NULL OR NEW.places<0);
END

-- name: limit_refund
-- parameters: settlements, lane
-- Claims whose messages go back unhandled do not count for a rate. The turn proves that last_claimed_at is the time of
-- that claim.
INSERT INTO {refunding}(prefix,at,count)
SELECT l.prefix,g.last_claimed_at,count(*) FROM json_each(:settlements) j
CROSS JOIN {groups} g INDEXED BY {g_key} ON g.group_id=j.value->>{settle.group} AND g.turn={unused_turn}
CROSS JOIN {limits_of(g.group_id)}
WHERE l.claims IS NOT NULL AND j.key NOT IN {lost_others}
GROUP BY 1,2
