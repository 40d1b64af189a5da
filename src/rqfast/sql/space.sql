-- Statements about the disk space of a SQLite file.

-- name: messages_to_copy
-- At most this many messages of the backlog still go to the history. Counting them would take too long.
SELECT ifnull((SELECT max(seq) FROM {messages})-(SELECT min(seq) FROM {messages})+1,0)
FROM {state} WHERE keep IS NOT NULL

-- name: all_tables
-- All tables, including the user's own.
SELECT name FROM sqlite_master WHERE type='table' AND name NOT GLOB 'sqlite_*'

-- name: loose_tables
-- The tables whose rowids VACUUM would change. It keeps those of a table with a primary key or any index.
SELECT name FROM sqlite_master stored
WHERE type='table' AND rootpage>0 AND name NOT GLOB 'sqlite_*'
    AND NOT EXISTS(SELECT 1 FROM pragma_table_info(stored.name) WHERE pk>0)
    AND NOT EXISTS(SELECT 1 FROM pragma_index_list(stored.name))

-- name: pin
-- An index that keeps the rowids of a table. Python fills in both names.
-- It is empty and names no column, so it is harmless if a killed command leaves it behind.
CREATE INDEX IF NOT EXISTS %s ON %s(0+0) WHERE 0

-- name: pins
-- These indexes, also those of an earlier run.
SELECT name FROM sqlite_master WHERE type='index' AND name GLOB 'rqfast_compact_*' AND sql GLOB '*(0+0) WHERE 0'

-- name: unpin
-- Drop one of them.
DROP INDEX IF EXISTS %s
