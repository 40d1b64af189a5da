-- Publishing with if_waiting. What a row does depends on the rows before it. So they go into the view `offered`, whose
-- trigger runs find_waiting, end_expired_leases and store_or_merge for one row after the other.

-- name: publish_waiting
-- parameters: rows, lane
-- Takes the place of publish_full and publish_expires if any row has if_waiting. A row's `expires` is a
-- lifetime, in seconds after it is due. The column `expires` of a message is a time.
INSERT INTO {offered}({fields()},due,lifetime,if_waiting,dedup_id)
SELECT {full_row}, value->>{publish.expires}, value->>{publish.if_waiting}, value->>{publish.dedup_id}
FROM json_each(:rows)
WHERE {stored}
ORDER BY key  -- This is the row's position in the list. A message's key is always quoted.

-- fragment: find_waiting
-- A row with if_waiting has a dedup id, which the client made up, and which dedup_take has pointed to the row's own
-- seq. If messages of its group with the same key wait, point it to the one that is delivered last. The client reads
-- the seq from there, also after a lost reply. The INSERT always conflicts, as in claim_heads.
INSERT INTO {dedup}(id,seq,until)
SELECT NEW.dedup_id,seq,0 FROM {messages} m INDEXED BY {m_key}
WHERE NEW.if_waiting>{ALWAYS_PUBLISH}  -- The row skips or replaces.
    AND "key"=NEW."key" AND group_id=NEW.group_id
    AND iif(locked_by<>{PARKED},lock_expiry<NEW.published_at,1)  -- It is free (NULL) or parked, or its lease has ended.
    AND {not_expired(NEW.published_at)}
    AND seq NOT IN(SELECT seq FROM {steps})                      -- Its handler has finished no step.
ORDER BY rank DESC,due DESC,seq DESC LIMIT 1
ON CONFLICT(id) DO UPDATE SET seq=excluded.seq

-- fragment: becomes
-- The seq of the message that the row becomes.
ifnull((SELECT d.seq FROM {dedup} d WHERE d.id=NEW.dedup_id),NEW.seq)

-- fragment: end_expired_leases
-- The lease of the message that waits may have expired. End it, or its former holder could still acknowledge the
-- message, and nobody would handle what was published. For the same reason, that attempt must not be its last.
--
-- The INSERT always conflicts, so it updates each message of the group whose lease or parking has ended. Its column
-- `attempts` only carries a flag to the UPDATE.
INSERT INTO {messages}(seq,group_id,event,attempts)
SELECT seq,'','',seq={becomes} AND locked_by<>{PARKED} AND attempts>0  -- 1 if it gets an attempt back.
FROM {messages} INDEXED BY {m_lock}
WHERE group_id=(SELECT m.group_id FROM {messages} m WHERE m.seq={becomes})
    AND locked_by IS NOT NULL AND lock_expiry<NEW.published_at
ON CONFLICT(seq) DO UPDATE SET locked_by=NULL, lock_expiry=0
    -- It was claimed in time, so it must not expire when attempts is 0 again.
    ,attempts=attempts-excluded.attempts, expires=iif(excluded.attempts,NULL,expires), {keep_expiry}

-- fragment: store_or_merge
-- Store a new message, or change the one that waits. The INSERT conflicts only if find_waiting has chosen a message.
INSERT INTO {messages}({fields()},due,expires)
VALUES({becomes},NEW.group_id,NEW.event,NEW.rank,NEW.headers,NEW.published_at,NEW."key",NEW.due,NEW.due+NEW.lifetime)
ON CONFLICT(seq) DO UPDATE SET
    event=iif({replaces},NEW.event,event),
    headers=iif({replaces},NEW.headers,headers),
    attempts=iif({replaces},0,attempts),
    retried=iif({replaces},NULL,retried),
    forgiven=iif({replaces},NULL,forgiven),
    started=iif({replaces},NULL,started),
    crashes=iif({replaces},NULL,crashes),
    error=iif({replaces},NULL,error),
    -- A skip never shortens the time. NULL is "never", and max() returns it if any argument is NULL.
    expires=max({merged_expiry},iif({replaces} OR expires={OVERDUE},0,expires)),
    valid_until=iif({replaces},NULL,max({merged_expiry},valid_until))

-- fragment: merged_expiry
-- The lifetime begins when both messages are due and the group is not parked.
max(due,NEW.due,iif(locked_by={PARKED},lock_expiry,0))+NEW.lifetime

-- fragment: replaces
NEW.if_waiting={REPLACE}
