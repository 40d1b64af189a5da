-- Claims of a prefix that has many groups. All prefixes of one length share two indexes, which
-- dispatch/claims/prefixes.py creates on demand. Until then, claim_prefix reads every group of the prefix.
--
-- No statement names these indexes, so a claim is still right after a restore has removed them. Instead, the indexes
-- are on expressions that no other index has, which leaves the planner no choice. SQLite does not use them to compare
-- with a column, so a plus makes the column an expression too.

-- fragment: prefix
:bounds->>{bounds.first}

-- fragment: has_prefix
-- True if the id {x} has the prefix. `for_prefix` in core/requests/statements.pxi replaces the length by its number.
substr({x},1,length({prefix}))={prefix}

-- name: g_prefix
-- for each: length
-- The claimable groups of each prefix in turn order, then the blocked ones by the time when they are ready.
CREATE INDEX IF NOT EXISTS {g_prefix} ON {groups}(substr(group_id,1,#),ready_at+0,turn)

-- name: g_ranked
-- for each: length
-- The same by priority. It has only the groups with a priority, and those in the line of a limit.
CREATE INDEX IF NOT EXISTS {g_ranked} ON {groups}(substr(group_id,1,#),{line_or_time},priority DESC,turn)
WHERE priority<>0 OR waits_for IS NOT NULL

-- name: prefix_state
-- parameters: all_bounds, many
-- Two JSON lists: the positions of the prefixes that have at least :many groups, and the indexes on the groups.
SELECT
    (
        SELECT json_group_array(j.key) FROM json_each(:all_bounds) j WHERE (
            SELECT 1 FROM {groups} g INDEXED BY {g_key}
            WHERE g.group_id>=j.value->>{bounds.first} AND g.group_id<j.value->>{bounds.end}
            ORDER BY group_id LIMIT 1 OFFSET :many-1
        )
    ),
    (SELECT json_group_array(name) FROM sqlite_master WHERE type='index' AND tbl_name='{groups}')

-- name: prefix_guard
-- Roll back if there are too many indexes now, because other processes have created some too. The parameters are the
-- pattern of their names and the maximum. (This is sent like a statement of a user, who writes ? without a number.)
UPDATE {state} SET turn=NULL WHERE (SELECT count(*) FROM sqlite_master WHERE name GLOB ? AND tbl_name='{groups}')>?

-- name: wake_indexed
-- parameters: count, _, bounds
-- wake_due for one prefix, whose groups must not wait until all others are awake.
{wake(
    SELECT f.group_id FROM {groups} f
    WHERE {has_prefix(f.group_id)} AND f.ready_at+0>0 AND f.ready_at+0<=+{t}
    ORDER BY f.ready_at+0,f.turn,f.rowid LIMIT :count+0
)}

-- fragment: indexed_groups
{unblocked} WHERE {has_prefix(id)} AND ready_at+0=0

-- name: claim_indexed
-- parameters: count, visibility, bounds, min_priority, token
{claim_groups(SELECT turn, r, id FROM {indexed_groups})}

-- name: claim_indexed_high
-- parameters: count, visibility, bounds, min_priority, token
{claim_groups({of_priorities({unblocked} WHERE {has_prefix(id)} AND {line_or_time}=0 AND priority<>0)})}
