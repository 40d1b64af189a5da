-- The positions of imports, which are calls of publish_many(resume=) or runs of rqfast publish --resume. An import
-- sends its writes like statements of a user, so their parameters are a plain ?.

-- fragment: IMPORT_SECONDS
-- A name is kept for 30 days after its last use.
2592000

-- fragment: import_kept
-- The same, but 400 days for the names that rqfast publish --resume makes up. The command stops without its position,
-- and a monthly or yearly job must not.
iif(length(name)<>16 OR name GLOB '*[^0-9a-f]*',{IMPORT_SECONDS},34560000)

-- row: import
name,
earlier_digest,  -- '' if no row is stored yet
stored, digest

-- name: import_read
-- parameters: now, names
SELECT stored,digest FROM {imports} WHERE name=:names->>{import.name} AND used_at>{look_at}-{import_kept}

-- name: import_last_seq
-- The queue has never had more messages than this. It can prove that an import without a position is lost.
SELECT {last_seq}

-- name: import_step
-- short: step=j
-- Move the position, in the transaction of the messages. If another import has moved it, NOT NULL fails.
INSERT OR REPLACE INTO {imports}(name,stored,digest,used_at)
SELECT
    step->>{import.name},
    CASE WHEN (step->>{import.earlier_digest})=ifnull(
        (SELECT i.digest FROM {imports} i WHERE i.name=step->>{import.name} AND i.used_at>{t}-{import_kept}),''
    ) THEN step->>{import.stored} END,
    step->>{import.digest},
    {t}
FROM (SELECT ? AS step)

-- fragment: old_imports
FROM {imports} INDEXED BY {i_used} WHERE used_at<={x}-{IMPORT_SECONDS} AND used_at<={x}-{import_kept}

-- fragment: delete_imports
DELETE FROM {imports} WHERE name IN (SELECT name {old_imports({x})} ORDER BY used_at,name LIMIT 100)

-- name: import_prune
-- Each import adds at most one name, and deletes many old ones.
{delete_imports({t})}

-- name: imports_list
-- parameters: now
SELECT name,stored,used_at FROM {imports} WHERE used_at>{look_at}-{import_kept} ORDER BY name

-- operation: forget_import
import_count, import_forget

-- name: import_count
-- parameters: lane, names
UPDATE {lane}
SET done=(SELECT count(*) FROM {imports} WHERE name=:names->>{import.name} AND used_at>{t}-{import_kept})
WHERE lane=:lane

-- name: import_forget
-- parameters: _, names
DELETE FROM {imports} WHERE name=:names->>{import.name}
