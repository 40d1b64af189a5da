-- Statements of `rqfast backup` and `rqfast restore`.

-- name: tables
-- All tables, including the user's own. A restore replaces them.
SELECT name FROM sqlite_master WHERE type='table' AND name NOT GLOB 'sqlite_*' ORDER BY name

-- name: identity
-- It tells an earlier backup of this database from another queue.
SELECT id FROM rqfast_database

-- name: identity_replace
-- parameters: id
-- A restored cluster keeps its identity, because its clients ignore nodes with another one.
INSERT OR REPLACE INTO rqfast_database(one,id) VALUES(1,:id)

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
