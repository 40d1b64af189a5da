-- Statements of `rqfast backup` and `rqfast restore`.

-- name: tables
-- All tables, including the user's own. A restore replaces them.
SELECT name FROM sqlite_master WHERE type='table' AND name NOT GLOB 'sqlite_*' ORDER BY name

-- name: identity_replace
-- parameters: id
-- A restored cluster keeps its identity, because its clients ignore nodes with another one.
INSERT OR REPLACE INTO rqfast_database(one,id) VALUES(1,:id)

-- fragment: turn_counter
-- A restore keeps the turn of a queue, which is its last fence, under this name in sqlite_sequence. A row there needs
-- no table, and SQLite continues from it when the table is created. So a queue that the backup lacks continues too.
'{messages}'||' turn'

-- fragment: kept_turn
ifnull((SELECT seq FROM sqlite_sequence WHERE name={turn_counter}),0)

-- name: counter_of_ids
-- parameters: margin
-- A damaged counter must not get into the restored queue.
SELECT '{messages}' AS name,seq+:margin AS seq FROM (SELECT {last_seq} AS seq)
WHERE typeof(seq)='integer' AND seq<{TOO_LARGE}

-- name: counter_of_turns
-- parameters: margin
SELECT {turn_counter} AS name,turn+:margin AS seq FROM {state} WHERE typeof(turn)='integer' AND turn<{TOO_LARGE}

-- name: counters_kept
-- What an earlier restore has left for queues that do not exist yet, or that are not upgraded yet.
SELECT name,seq FROM sqlite_sequence
WHERE typeof(seq)='integer' AND seq<{TOO_LARGE} AND (
    name GLOB 'rqfast_*messages turn' OR name GLOB 'rqfast_*messages' AND name NOT IN (SELECT name FROM sqlite_master)
)

-- name: counters_there
SELECT 1 FROM sqlite_master WHERE name='sqlite_sequence'

-- name: counters_create
-- SQLite creates sqlite_sequence only together with such a table.
CREATE TABLE rqfast_counters(id INTEGER PRIMARY KEY AUTOINCREMENT)

-- name: counters_created
DROP TABLE rqfast_counters

-- name: counter_add
-- parameters: name, value
INSERT INTO sqlite_sequence(name,seq) SELECT :name,:value
WHERE NOT EXISTS(SELECT 1 FROM sqlite_sequence WHERE name=:name)

-- name: counter_raise
-- parameters: name, value
UPDATE sqlite_sequence SET seq=:value WHERE name=:name AND seq<:value

-- name: turn_raise
UPDATE {state} SET turn={kept_turn} WHERE turn<{kept_turn}

-- name: receipt_table
-- rqlite reports success once a load is in its log, even if it cannot apply it. So the loaded file carries a random
-- receipt, which proves that it has arrived.
CREATE TABLE IF NOT EXISTS rqfast_restore(receipt TEXT NOT NULL)

-- name: receipt_add
-- parameters: receipt
INSERT INTO rqfast_restore(receipt) VALUES(:receipt)

-- name: receipt_read
-- parameters: receipt
SELECT 1 FROM rqfast_restore WHERE receipt=:receipt

-- name: receipt_drop
DROP TABLE IF EXISTS rqfast_restore

-- name: objects
-- parameters: name
-- An object, and its indexes and triggers if it is a table or view.
SELECT rowid,type,name,rootpage,sql FROM sqlite_master WHERE :name IN (name,tbl_name COLLATE NOCASE)

-- name: object_names
-- SQLite names an object that it cannot read only in the text of its error.
SELECT name FROM sqlite_master ORDER BY length(name) DESC

-- name: object_remove
-- parameters: rowid
-- DROP would need to understand the object.
DELETE FROM sqlite_master WHERE rowid=:rowid

-- name: placeholder_table
-- parameters: page
-- A placeholder replaces an object whose SQL cannot be run, so that the check still visits its pages. It exists only in
-- a transaction that is rolled back.
INSERT INTO sqlite_master(type,name,tbl_name,rootpage,sql)
VALUES('table','rqfast_unchecked_'||:page,'rqfast_unchecked_'||:page,:page,
    'CREATE TABLE rqfast_unchecked_'||:page||'(a)')

-- name: placeholder_owner
-- This empty table owns the placeholders of indexes.
CREATE TABLE rqfast_unchecked(a)

-- name: placeholder_index
-- parameters: page
-- SQLite checks the pages of an index on an empty table, but compares none of its entries.
INSERT INTO sqlite_master(type,name,tbl_name,rootpage,sql)
VALUES('index','rqfast_unchecked_'||:page,'rqfast_unchecked',:page,
    'CREATE INDEX rqfast_unchecked_'||:page||' ON rqfast_unchecked(a)')

-- name: check_all
-- Each placeholder of an index counts as a problem, so the check must not stop at the first.
PRAGMA integrity_check(10000)

-- name: check_pages
-- If pages are damaged, this is its first result. It compares no index with its table.
PRAGMA quick_check(1)

-- name: check_table
-- parameters: table
-- It finds the table that stops the check of the whole database.
SELECT * FROM pragma_integrity_check(:table) LIMIT 1

-- name: is_computed
-- parameters: table
-- Whether the check of a table depends on the results of functions, which can differ between versions of SQLite.
SELECT EXISTS(SELECT 1 FROM sqlite_master WHERE name=:table AND type='table' AND rootpage=0)
    OR EXISTS(SELECT 1 FROM pragma_table_xinfo(:table) WHERE hidden)
    OR EXISTS(SELECT 1 FROM pragma_index_list(:table) i, pragma_index_xinfo(i.name) c WHERE i.partial OR c.cid=-2)
