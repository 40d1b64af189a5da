-- Statements for opening a transport.

-- name: registry_there
-- 1 if this database has any rqfast queue.
SELECT count(*) FROM sqlite_master WHERE type='table' AND name='rqfast_schema'

-- name: harel_there
-- The tables of harel (harel.py): their prefix, whether only harel has used them, and whether they are just the stubs
-- of harel.sql. '' stands for the bare names from before harel 0.7, until rqfast takes them over.
SELECT substr(name,1,max(0,length(name)-19)) AS prefix  -- without "_transport_messages"
    ,sql GLOB '*lock_expiry*' AND sql NOT GLOB '*published_at*' AS is_plain
    ,sql GLOB '*CHECK(0)*'
FROM sqlite_master m
WHERE type='table' AND (name GLOB '?*_transport_messages' OR name='messages' AND is_plain)
    AND name NOT GLOB 'rqfast_*'  -- The name of a queue can end with "_transport".
    AND EXISTS(
        SELECT 1 FROM sqlite_master g
        WHERE g.name=substr(m.name,1,length(m.name)-8)||'groups' AND g.sql GLOB '*last_claimed_at*'
    )
ORDER BY 1

-- name: registry_read
-- The queues here and their schema versions.
SELECT queue,version FROM rqfast_schema ORDER BY queue

-- name: registry_has
-- parameters: queue
-- 1 if the queue ?1 is here. NULL means any queue.
SELECT EXISTS(SELECT 1 FROM rqfast_schema WHERE queue=coalesce(:queue,queue))

-- name: registry_remove
-- parameters: queue
DELETE FROM rqfast_schema WHERE queue=:queue

-- fragment: of_queue
-- The objects that have one of the names, and the indexes and triggers on them.
FROM sqlite_master
WHERE (name IN (SELECT value FROM json_each(:names)) OR tbl_name IN (SELECT value FROM json_each(:names)))

-- name: definitions
-- parameters: names
-- The stored texts of the queue's objects.
SELECT name,sql {of_queue} ORDER BY name

-- name: object_missing
-- parameters: name
-- The header `needed if` of the object is added to this.
SELECT NOT EXISTS(SELECT 1 FROM sqlite_master WHERE name=:name)

-- name: objects
-- parameters: names
-- Which of these names exist.
SELECT name FROM sqlite_master WHERE name IN (SELECT value FROM json_each(:names)) ORDER BY name

-- fragment: held
-- True if a jump of the queue's time would affect a lease, a parked message or a delay.
(
    EXISTS(SELECT 1 FROM {leases}) OR EXISTS(SELECT 1 FROM {parked_at(0)})
    OR EXISTS(SELECT 1 FROM {groups} INDEXED BY {g_due} WHERE ready_at<>0 AND ready_at<{PAUSED})
)

-- name: clock
-- The queue's time, the anchor of this boot, and whether a jump would affect anything.
SELECT t, boot, boot_t, {held} FROM {state}

-- name: clock_jump
-- parameters: seen, now, even_if_held
-- Skip idle time, unless another client has moved t.
UPDATE {state} SET t=:now WHERE t=:seen AND (:even_if_held OR NOT {held})

-- name: clock_jump_guard
-- parameters: now
-- NOT NULL fails unless clock_jump has set t. So a client needs no further request to learn that it has.
UPDATE {state} SET t=NULL WHERE t<>:now

-- name: server_wall
-- The wall clock of the answering node. Read at level weak, so it never enters the Raft log.
SELECT unixepoch('subsec')

-- name: boot_anchor
-- parameters: boot_id, time_at_boot, seen_anchor
-- Give all processes of a machine one zero point, whatever their wall clocks say.
UPDATE {state} SET boot=:boot_id, boot_t=:time_at_boot
WHERE boot IS NOT :boot_id  -- The first process after a boot sets it.
    OR boot_t=:seen_anchor  -- Others replace only what they have read.

-- name: statistics_there
-- rqlite runs PRAGMA optimize once a day. Statistics of a nearly empty queue later cause plans that read whole
-- tables. So they are deleted when opening, and once an hour.
SELECT EXISTS(SELECT 1 FROM sqlite_master WHERE type='table' AND name='sqlite_stat1')

-- name: statistics_read
-- parameters: tables
SELECT count(*) FROM sqlite_stat1 WHERE tbl IN (SELECT value FROM json_each(:tables))

-- name: statistics_delete
-- parameters: tables
DELETE FROM sqlite_stat1 WHERE tbl IN (SELECT value FROM json_each(:tables))

-- name: statistics_reload
-- Make the writing connection forget old statistics.
ANALYZE sqlite_schema

-- name: lane_skip
-- parameters: lane, number
-- Withdraw a request whose sender is gone, unless it was applied. Like an empty request, this skips its number, so no
-- late copy and no request behind it can be applied. It is safe to repeat.
UPDATE {lane} SET n=:number+1 WHERE lane=:lane AND n<:number

-- name: lane_numbers
-- parameters: lanes
-- The numbers of the last requests of these lanes.
SELECT lane, n FROM {lane} WHERE lane IN (SELECT value FROM json_each(:lanes))

-- name: trim_queue
-- parameters: version
-- The queue whose table of lanes has the turn to cut the Raft log. The clients of all queues must agree on one.
SELECT min(queue) FROM rqfast_schema WHERE version=:version

-- name: trim_turn
-- parameters: snapshot, size, must_grow, growth, now
-- Give one client the turn to cut the log, and return 1 to it. The next turn comes after a snapshot, or when the size
-- has grown further. With :must_grow only growth counts, so the first call just notes the size. So does a call with a
-- much smaller size, because the row then came from another node.
INSERT INTO {lane}(lane,n,at,base,done) VALUES('trim-log',:snapshot,max(:now,{t}),:size,1-:must_grow)
ON CONFLICT(lane) DO UPDATE SET n=:snapshot,at=excluded.at,base=:size,done=(:must_grow=0 OR base<:size)
WHERE (n<>:snapshot AND :must_grow=0) OR abs(base-:size)>=:growth
RETURNING done

-- name: identity_table
-- One row for all queues. It tells this database from that of a stray node (backends/rqlite/http/identity.py).
CREATE TABLE IF NOT EXISTS rqfast_database(one INTEGER PRIMARY KEY CHECK(one=1), id TEXT NOT NULL)

-- name: identity_add
-- parameters: random_id
-- If several clients do this at once, the first one wins.
INSERT OR IGNORE INTO rqfast_database(one,id) VALUES(1,:random_id)

-- name: identity_read
SELECT id FROM rqfast_database

-- name: identity_and_table
-- parameters: table
-- The same, and whether this database has the table.
SELECT id, EXISTS(SELECT 1 FROM sqlite_master WHERE name=:table) FROM rqfast_database

-- name: identity_guard
-- parameters: identity
-- The last statement of a write. In another database, NOT NULL fails and rolls everything back.
INSERT INTO rqfast_database(one,id) SELECT 1,NULL WHERE NOT EXISTS(SELECT 1 FROM rqfast_database WHERE id=:identity)

-- name: data_version
-- Only for files. This number changes when another connection commits, so a waiting claim knows when to poll.
PRAGMA data_version
