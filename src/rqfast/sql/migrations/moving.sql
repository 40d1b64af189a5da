-- Empties one old table, {source}. {source_key} is its primary key, and {source_payload} its column that can be large.

-- name: mover
-- {mover_body} is the statement row_TABLE of to_5.sql, or a plain copy.
CREATE TRIGGER IF NOT EXISTS {mover} AFTER DELETE ON {source} BEGIN {mover_body}; END

-- name: count
SELECT count(*) FROM {source}

-- name: step_size
-- parameters: rows, bytes
-- How many of the next rows fit into these bytes. It is at least 1, unless the table is empty.
SELECT max(count(*)>0,count(*) FILTER(WHERE ifnull(size,0)<=:bytes)) FROM (
    SELECT sum(size) OVER (ROWS UNBOUNDED PRECEDING) AS size
    FROM (SELECT length({source_payload}) AS size FROM {source} ORDER BY {source_key} LIMIT :rows)
)

-- name: step
-- parameters: rows
-- -1 moves all rows.
DELETE FROM {source} WHERE ({source_key}) IN (SELECT {source_key} FROM {source} ORDER BY {source_key} LIMIT :rows)
