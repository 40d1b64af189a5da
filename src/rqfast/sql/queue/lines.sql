-- The line of a limit decides which groups get its free places. "Limits" in docs/internals/design.md has the rules.
--
-- A limit has a line while its `again` is not NULL. The line is due when that time has come, which means that a place
-- may be free. A request with claims then serves it with line_pick, line_gather and line_open, and ends with
-- line_close. The claims themselves are the usual ones. They only see the groups that line_open has let out.
--
-- The objects in this file make writes slower, so they are only created when a limit has been reached.

-- fragment: PICKED
-- The `again` of a line that a request has begun to serve.
(-2)

-- fragment: OPEN
-- The `again` of a line whose first groups can be claimed in this request.
(-1)

-- fragment: line_or_time
-- The prefix of the limit in whose line a group waits, else its ready_at.
iif(ready_at={LIMITED},waits_for,ready_at)

-- fragment: line_order
priority DESC,turn,rowid

-- fragment: in_line
-- The groups in the line of the limit with the prefix {x}.
FROM {groups} INDEXED BY {g_wait} WHERE waits_for={x} AND paused=0

-- fragment: lines_around
-- The limits, as o, that have a line and a prefix that is a shorter beginning of {x}.
FROM {limit_sizes} z CROSS JOIN {limits} o ON o.prefix=substr({x},1,z.size)
WHERE z.size<length({x}) AND o.again IS NOT NULL

-- fragment: limit_hint
-- What the hint of a reply says about lines.
ifnull((
    SELECT iif(again<=t AND paused=0,{TRY_NEXT},{GROUPS_WAIT}) FROM {limits} INDEXED BY {l_again}
    WHERE again IS NOT NULL
    ORDER BY again LIMIT 1
),0)

-- name: g_line
-- The claimable groups and those of each line, by id. So a limit finds its own without reading blocked ones.
CREATE INDEX IF NOT EXISTS {g_line} ON {groups}({line_or_time},group_id) WHERE ready_at IN (0,{LIMITED})

-- fragment: ahead
-- The groups of limit l that are ahead of its line. They are claimable, or in the line of a wider limit.
{groups} g INDEXED BY {g_line}
WHERE g.group_id>=l.prefix AND g.group_id<l.upto AND ready_at IN (0,{LIMITED})
    AND {line_or_time} IN (
        SELECT 0 UNION ALL SELECT substr(l.prefix,1,size) FROM {limit_sizes} WHERE size<length(l.prefix)
    )

-- name: limit_free
-- needed if: EXISTS(SELECT 1 FROM {limits} WHERE again>{t})
-- Make the lines of a group due when it is claimed, settled, paused or emptied.
CREATE TRIGGER IF NOT EXISTS {limit_free} AFTER UPDATE OF ready_at ON {groups}
WHEN NOT (OLD.ready_at IN (0,{LIMITED}) AND NEW.ready_at IN (0,{LIMITED}))  -- It only enters or leaves a line.
    AND (NEW.ready_at<>OLD.ready_at OR NEW.paused)  -- A paused group has the same ready_at with and without a lease.
    AND EXISTS(SELECT 1 FROM {limits} INDEXED BY {l_again} WHERE again IS NOT NULL)
BEGIN
    UPDATE {limits} SET again={t}
    WHERE prefix IN (SELECT substr(NEW.group_id,1,size) FROM {limit_sizes}) AND +again>{t};
END

-- name: line_pick
-- parameters: count, names
-- Pick the first due lines, the lines around them, and the lines around the JSON list :names. It has what the claims
-- of this request are restricted to.
UPDATE {limits} SET again={PICKED} WHERE +again IS NOT NULL AND prefix IN (
    SELECT substr(name,1,size) FROM (
        SELECT * FROM (
            SELECT prefix AS name FROM {limits} INDEXED BY {l_again} WHERE again<={t} ORDER BY again,prefix LIMIT :count
        )
        UNION ALL
        SELECT value FROM json_each(:names)
    ) CROSS JOIN {limit_sizes}
)

-- name: line_gather
-- Put all groups that are ahead of a picked line into it, so that none jumps the line. A backlog takes several
-- requests. The narrowest limit wins.
UPDATE {groups} INDEXED BY {g_key}
SET ready_at={LIMITED},waits_for=(SELECT max(l.prefix) FROM {limits_of(group_id)} WHERE +l.again={PICKED})
WHERE group_id IN (
    SELECT g.group_id FROM {limits} l INDEXED BY {l_again} CROSS JOIN {ahead} AND l.again={PICKED}
    ORDER BY l.prefix DESC LIMIT 10000
)

-- name: line_open
-- parameters: count
-- Open each line that has gathered all its groups. Narrower limits come first, because they feed the wider ones.
INSERT INTO {opening}(prefix,upto,places,wanted,wider)
SELECT l.prefix,l.upto,(SELECT a.places FROM {room} a WHERE a.prefix=l.prefix),:count
    ,(SELECT max(o.prefix) {lines_around(l.prefix)})
FROM {limits} l INDEXED BY {l_again}
WHERE l.again={PICKED} AND NOT EXISTS(SELECT 1 FROM {ahead})
ORDER BY l.prefix DESC

-- name: opening_do
-- arguments: prefix, upto, places, wanted, wider
-- needed if: EXISTS(SELECT 1 FROM sqlite_master WHERE name='{opening}')
-- A procedure, so that each line can have a LIMIT of its own.
-- Let groups leave a line. If they are more than there are places, limit_claim refuses the late ones.
CREATE TRIGGER IF NOT EXISTS {opening_do} INSTEAD OF INSERT ON {opening}
BEGIN
    UPDATE {limits} SET again={OPEN} WHERE prefix=NEW.prefix;
    INSERT INTO {leaving}(r,wider,asked)
    -- The first groups that a claim has asked for (asks.sql).
    WITH asks AS (
        SELECT rowid AS r {asked_for} AND group_id>=NEW.prefix AND group_id<NEW.upto AND waits_for=NEW.prefix
        ORDER BY {line_order} LIMIT NEW.places
    )
    SELECT r,NEW.wider,(SELECT {PASSED} FROM asks) FROM (
        -- The first of all, which may have no worker. More than the claims want would go by turn instead of priority.
        SELECT rowid AS r {in_line(NEW.prefix)} ORDER BY {line_order} LIMIT min(NEW.places,NEW.wanted)
    )
    UNION ALL
    SELECT r,NEW.wider,NULL FROM asks;
END

-- name: leaving_do
-- arguments: r, wider, asked
-- needed if: EXISTS(SELECT 1 FROM sqlite_master WHERE name='{leaving}')
-- Move the group with the rowid r to the next wider line. If there is none, it becomes claimable.
CREATE TRIGGER IF NOT EXISTS {leaving_do} INSTEAD OF INSERT ON {leaving}
BEGIN
    UPDATE {groups} SET
        waits_for=NEW.wider,
        asked=ifnull(asked,NEW.asked),
        -- A group that is blocked for another reason must not keep a place.
        ready_at=ifnull(nullif({ready_at({groups})},{LIMITED}),{LIMITED}*(NEW.wider NOTNULL))
    WHERE rowid=NEW.r AND waits_for IS NOT NEW.wider;
END

-- fragment: unclaimed_until
-- When a line is served again if nobody claims the groups that it has let out. Only clients without asks need that.
-- With thousands of such lines, every claim would spend its time on them.
{t}+iif((SELECT count(*) FROM {limits})>32,600,{HOLD})

-- name: line_close
-- After the claims. Set when each open line is due again, unless limit_free makes it due before.
UPDATE {limits} INDEXED BY {l_again} SET again=(
    SELECT iif(l.places=0,l.until,coalesce(
        -- Groups are on their way to the free places. They wait for a claim, or for a wider limit.
        (SELECT min(iif(ready_at=0,{unclaimed_until},{NEVER})) FROM {ahead})
        -- The claims wanted fewer groups than there are places. If no group waits either, the line ends.
        ,(SELECT {t} {in_line(l.prefix)})
    ))
    FROM {room} l WHERE l.prefix={limits}.prefix
)
WHERE again={OPEN}
