-- The positions of imports, which are calls of publish_many(resume=) or runs of rqfast publish --resume. An import
-- sends its writes like statements of a user, so their parameters are a plain ?.
--
-- A position stays until it is forgotten. Without it, the next run would publish all rows again.

-- row: import
name,
earlier_digest,  -- '' if no row is stored yet
stored, digest

-- name: import_read
-- parameters: names
SELECT stored,digest FROM {imports} WHERE name=:names->>{import.name}

-- name: import_step
-- short: step=j
-- Move the position, in the transaction of the messages. If another import has moved it, NOT NULL fails.
INSERT OR REPLACE INTO {imports}(name,stored,digest,used_at)
SELECT
    step->>{import.name},
    CASE WHEN (step->>{import.earlier_digest})=ifnull(
        (SELECT i.digest FROM {imports} i WHERE i.name=step->>{import.name}),''
    ) THEN step->>{import.stored} END,
    step->>{import.digest},
    {t}
FROM (SELECT ? AS step)

-- name: imports_list
SELECT name,stored,used_at FROM {imports} ORDER BY name

-- operation: forget_import
import_count, import_forget

-- name: import_count
-- parameters: lane, names
UPDATE {lane}
SET done=(SELECT count(*) FROM {imports} WHERE name=:names->>{import.name})
WHERE lane=:lane

-- name: import_forget
-- parameters: _, names
DELETE FROM {imports} WHERE name=:names->>{import.name}
