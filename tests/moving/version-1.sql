-- Statements of the first release for the queue "orders", as it sends them. Never change them.

-- name: lane_open
INSERT OR IGNORE INTO "rqfast_orders_lane"(lane,n,at) SELECT value,0,max(?2,(SELECT t FROM "rqfast_orders_state")) FROM json_each(?1)

-- name: lane_step
INSERT OR REPLACE INTO "rqfast_orders_lane"(lane,n,at) SELECT ?1, CASE WHEN (SELECT n FROM "rqfast_orders_lane" WHERE lane=?1)=?2-1 THEN ?2 END, max(?3,(SELECT t FROM "rqfast_orders_state"))

-- name: lane_step_publishing
INSERT OR REPLACE INTO "rqfast_orders_lane"(lane,n,at,base) SELECT ?1, CASE WHEN (SELECT n FROM "rqfast_orders_lane" WHERE lane=?1)=?2-1 THEN ?2 END, max(?3,(SELECT t FROM "rqfast_orders_state")), coalesce((SELECT seq FROM sqlite_sequence WHERE name='rqfast_orders_messages'),0)

-- name: clock_step
UPDATE "rqfast_orders_state" SET t=max(t+?3,?1), fresh=turn-1, turn=turn+?2, busy=1

-- name: publish_plain
INSERT INTO "rqfast_orders_messages"(seq,group_id,event,due,published_at) SELECT (SELECT base FROM "rqfast_orders_lane" WHERE lane=?2)+1+key, value->>0, value->>1, (SELECT t FROM "rqfast_orders_state"), (SELECT t FROM "rqfast_orders_state") FROM json_each(?1)

-- name: publish_groups
INSERT INTO "rqfast_orders_groups"(group_id,priority,turn) SELECT value->>0, value->>1, (SELECT fresh FROM "rqfast_orders_state") FROM json_each(?1) WHERE 1 ON CONFLICT(group_id) DO UPDATE SET priority=iif(priority<0,excluded.priority,priority), ready_at=CASE WHEN paused THEN 9e15 ELSE coalesce( (SELECT max(l.lock_expiry) FROM "rqfast_orders_messages" l INDEXED BY "rqfast_orders_m_lock" WHERE l.group_id="rqfast_orders_groups".group_id AND l.locked_by IS NOT NULL AND l.lock_expiry>=(SELECT t FROM "rqfast_orders_state")), (SELECT CASE WHEN k.due>(SELECT t FROM "rqfast_orders_state") THEN k.due ELSE 0 END FROM "rqfast_orders_messages" k INDEXED BY "rqfast_orders_m_head" WHERE k.group_id="rqfast_orders_groups".group_id ORDER BY k.rank,k.due,k.seq LIMIT 1),8e15) END WHERE "rqfast_orders_groups".ready_at>0

-- name: wake_due
UPDATE "rqfast_orders_groups" INDEXED BY "sqlite_autoindex_rqfast_orders_groups_1" SET ready_at=0 WHERE group_id IN (SELECT f.group_id FROM "rqfast_orders_groups" f INDEXED BY "rqfast_orders_g_due" WHERE f.ready_at<>0 AND f.ready_at<=(SELECT t FROM "rqfast_orders_state") ORDER BY f.ready_at,f.rowid LIMIT ?1)

-- name: claim_any
UPDATE "rqfast_orders_groups" INDEXED BY "sqlite_autoindex_rqfast_orders_groups_1" SET last_claimed_at=(SELECT t FROM "rqfast_orders_state"), ready_at=(SELECT t FROM "rqfast_orders_state")+?2, turn=(SELECT turn FROM "rqfast_orders_state") WHERE group_id IN (SELECT id FROM (SELECT turn, r, id FROM "rqfast_orders_any" ORDER BY turn, r LIMIT ?1*(SELECT 1-paused FROM "rqfast_orders_state")))

-- name: claim_heads
INSERT INTO "rqfast_orders_messages"(seq,group_id,event) SELECT h,'','' FROM "rqfast_orders_served" WHERE until=(SELECT t FROM "rqfast_orders_state")+?2 AND turn=(SELECT turn FROM "rqfast_orders_state") AND h IS NOT NULL ON CONFLICT(seq) DO UPDATE SET locked_by=?1, lock_expiry=(SELECT t FROM "rqfast_orders_state")+?2, attempts=attempts+1 WHERE locked_by IS NULL OR lock_expiry<(SELECT t FROM "rqfast_orders_state") RETURNING seq,group_id,event,attempts,rank,headers,published_at,lock_expiry,(SELECT max(g.priority,0) FROM "rqfast_orders_groups" g WHERE g.group_id=CAST("rqfast_orders_messages".group_id AS TEXT)),(SELECT turn FROM "rqfast_orders_state")

-- name: ack_verdict
UPDATE "rqfast_orders_lane" SET lost_a=(SELECT json_group_array(j.key) FROM json_each(?1) j WHERE NOT EXISTS(SELECT 1 FROM "rqfast_orders_messages" m WHERE m.seq=j.value->>0 AND m.locked_by=j.value->>1 AND m.group_id=j.value->>2)) WHERE lane=?2

-- name: ack_delete
DELETE FROM "rqfast_orders_messages" INDEXED BY "rqfast_orders_m_lock" WHERE group_id IN (SELECT value->>2 FROM json_each(?1)) AND locked_by IS NOT NULL AND seq IN (SELECT value->>0 FROM json_each(?1) WHERE key NOT IN (SELECT value FROM json_each((SELECT lost_a FROM "rqfast_orders_lane" WHERE lane=?2))))

-- name: groups_ready
UPDATE "rqfast_orders_groups" INDEXED BY "sqlite_autoindex_rqfast_orders_groups_1" SET ready_at=CASE WHEN paused THEN 9e15 ELSE coalesce( (SELECT max(l.lock_expiry) FROM "rqfast_orders_messages" l INDEXED BY "rqfast_orders_m_lock" WHERE l.group_id="rqfast_orders_groups".group_id AND l.locked_by IS NOT NULL AND l.lock_expiry>=(SELECT t FROM "rqfast_orders_state")), (SELECT CASE WHEN k.due>(SELECT t FROM "rqfast_orders_state") THEN k.due ELSE 0 END FROM "rqfast_orders_messages" k INDEXED BY "rqfast_orders_m_head" WHERE k.group_id="rqfast_orders_groups".group_id ORDER BY k.rank,k.due,k.seq LIMIT 1),8e15) END WHERE group_id IN (SELECT value->>0 FROM json_each(?1))

-- name: groups_drain
DELETE FROM "rqfast_orders_groups" INDEXED BY "rqfast_orders_g_due" WHERE ready_at=8e15 AND ready_at<>0

-- name: outcome
UPDATE "rqfast_orders_state" SET busy=0 RETURNING (SELECT json_array(n,base,json(lost_a),json(lost_n)) FROM "rqfast_orders_lane" WHERE lane=?1),t,(paused=0 AND EXISTS(SELECT 1 FROM "rqfast_orders_groups" g INDEXED BY "rqfast_orders_g_ready" WHERE g.ready_at=0))-1
