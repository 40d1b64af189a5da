-- Publishing with if_waiting. What a row does depends on the rows before it. So they go into the view `offered`, whose
-- trigger runs find_waiting, end_expired_lease and store_or_merge for one row after the other.

-- name: publish_waiting
-- parameters: rows, lane
-- Takes the place of publish_full and publish_expires if any row has if_waiting. A row's `expires` is a
-- lifetime, in seconds after it is due. The column `expires` of the notes is a time.
INSERT INTO {offered}
SELECT {full_row}, value->>{publish.event}, value->>{publish.expires}, value->>{publish.if_waiting}
    ,value->>{publish.dedup_id}
FROM json_each(:rows)
WHERE {stored}
ORDER BY key  -- This is the row's position in the list. A message's key is always quoted.

-- fragment: find_waiting
-- A row with if_waiting has a dedup id, which the client made up, and which dedup_take has pointed to the row's own
-- seq. If messages of its group with the same key wait, point it to the one that is delivered last. The client reads
-- the seq from there, also after a lost reply.
UPDATE {dedup} SET seq=ifnull((
    SELECT k.seq FROM {places} k INDEXED BY {p_key} {with_lease}
    WHERE k."key"=NEW."key" AND k.group_id=NEW.group_id
        -- It does not run, and has not expired.
        AND iif({is_leased},lease_end<NEW.published_at,ifnull(n.attempts OR n.expires>NEW.published_at,1))
        AND k.seq NOT IN(SELECT seq FROM {steps})  -- Its handler has finished no step.
    ORDER BY k.rank DESC,k.due DESC,k.seq DESC LIMIT 1
),seq)
WHERE id=NEW.dedup_id AND NEW.if_waiting>{ALWAYS_PUBLISH}  -- The row skips or replaces.

-- fragment: becomes
-- The seq of the message that the row becomes.
ifnull((SELECT d.seq FROM {dedup} d WHERE d.id=NEW.dedup_id),NEW.seq)

-- fragment: end_expired_lease
-- The message that waits may have a lease that has ended. Remove that, or its holder could still acknowledge the
-- message, and nobody would handle what was published. For the same reason, that attempt must not be its last. So take
-- one back, before the end of the lease adds it. The message was claimed in time, so it must not expire either.
INSERT INTO {notes}(seq,group_id,attempts)
SELECT seq,group_id,-1 FROM {queued} WHERE {has_seq({becomes})} AND token IS NOT NULL
ON CONFLICT(seq) DO UPDATE SET attempts=attempts-1,expires=NULL;
UPDATE {groups} SET {interrupt} WHERE group_id=NEW.group_id AND +lease_end<NEW.published_at AND {becomes}<>NEW.seq

-- fragment: store_or_merge
-- Store a new message, or change the one that waits. The expiry of a new or replaced one begins at 0.
INSERT INTO {messages}({full_columns})
VALUES({becomes},NEW.group_id,NEW.rank,NEW.due,NEW.published_at,NEW."key",NEW.headers,NEW.event)
ON CONFLICT(seq) DO UPDATE SET event=NEW.event,headers=NEW.headers WHERE {replaces};
INSERT INTO {notes}(seq,group_id,expires,valid_until)
SELECT {becomes},NEW.group_id,0,0 WHERE NEW.lifetime IS NOT NULL AND ({replaces} OR {becomes}=NEW.seq)
ON CONFLICT(seq) DO UPDATE SET expires=0,valid_until=0;
UPDATE {notes} SET
    attempts=iif({replaces},0,attempts),
    failures=iif({replaces},0,failures),
    crashes=iif({replaces},0,crashes),
    started=iif({replaces},NULL,started),
    error=iif({replaces},NULL,error),
    -- A skip never shortens the time. NULL is "never", and max() returns it if any argument is NULL.
    expires=max({merged_expiry},iif(expires={OVERDUE},0,expires)),
    valid_until=max({merged_expiry},valid_until)
WHERE seq={becomes}

-- fragment: merged_expiry
-- The lifetime begins when both messages are due and the group is not parked.
max(ifnull(due,(SELECT m.due FROM {messages} m WHERE m.seq={notes}.seq)),NEW.due,ifnull(parked_until,0))+NEW.lifetime

-- fragment: replaces
NEW.if_waiting={REPLACE}
