-- Counts the claims under each limit, and refuses those that would exceed it. lines.sql decides which group is next.
--
-- Triggers do this, so a queue without limits pays nothing. SQLite compiles them with each claim, so they are short.
-- operate/limits.sql creates them with the first limit.

-- fragment: limits_of
-- The limits of group {x}, as l.
{limit_sizes} s CROSS JOIN {limits} l ON l.prefix=substr({x},1,s.size) AND s.size<=length({x})

-- fragment: first_claim
-- The first claim that still counts under limit {x}.
FROM {limit_claims} c WHERE c.prefix={x}.prefix AND c.at>{t}-{x}.seconds ORDER BY c.at,c.number LIMIT 1

-- fragment: last_claim
FROM {limit_claims} c WHERE c.prefix={x}.prefix ORDER BY c.at DESC,c.number DESC LIMIT 1

-- fragment: has_limit
EXISTS(SELECT 1 FROM {limits} WHERE NOT ended)

-- fragment: needs_room
-- True if a limit exists, or a trigger that reads the view {room}. The triggers outlast the last limit.
{has_limit} OR EXISTS(SELECT 1 FROM sqlite_master WHERE name='{limit_claim}')

-- name: room
-- needed if: {needs_room}
-- Each limit with the number of claims that it allows now. If there are none, `until` is when that may change.
CREATE VIEW IF NOT EXISTS {room} AS
SELECT prefix,upto,again,max(0,min(
    -- Free places for running groups. A part of the limit that is not set allows 1e9.
    ifnull(l.running-(SELECT count(*) FROM {occupied} r WHERE id>=prefix AND id<upto),1e9)
    -- Claims that the rate has left. The log is numbered, so two of its rows give the count.
    ,ifnull(l.claims-ifnull((SELECT c.number {last_claim(l)})+1-(SELECT c.number {first_claim(l)}),0),1e9)
)) AS places,
0.001+min(
    ifnull((SELECT min(r.until) FROM {occupied} r WHERE id>=prefix AND id<upto),{NEVER})  -- the first lease ends
    ,ifnull((SELECT c.at+l.seconds {first_claim(l)}),{NEVER})  -- the oldest claim no longer counts
) AS until FROM {limits} l

-- name: limit_claim
-- needed if: {has_limit}
-- Take a place of each limit of a claimed group. If one has none, skip the group.
CREATE TRIGGER IF NOT EXISTS {limit_claim} BEFORE UPDATE OF turn ON {groups} WHEN {is_claim}
BEGIN
    INSERT INTO {limit_counts}(prefix,turn,tried,places)
    -- A line that is due must be served first, or this group would jump it. Here, `places` is 0 in that case.
    SELECT prefix,NEW.turn,OLD.rowid,again>{t} IS NOT 0 OR again={OPEN} FROM {limits_of(NEW.group_id)} WHERE ended=0
    ON CONFLICT DO UPDATE SET turn=NEW.turn,tried=OLD.rowid,places=iif(
        -- Counting the places is slow. So do it only at the first claim of a turn, and only if few are left.
        turn=NEW.turn
        ,places
        ,excluded.places*iif(places>9,places,(SELECT places FROM {room} WHERE prefix=excluded.prefix))
    )-1;
    SELECT RAISE(IGNORE) FROM {limit_sizes} CROSS JOIN {limit_counts} ON prefix=substr(NEW.group_id,1,size)
        AND places<0;
END

-- name: limit_refuse
-- needed if: {has_limit}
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
