-- Durable steps. Each is saved together with a settlement that proves the lease. The writes are sent like statements of
-- a user, so their parameters are a plain ?.

-- name: steps_drop
-- needed if: EXISTS(SELECT 1 FROM {steps})
-- Steps disappear with their message. The first step creates this trigger, so queues without steps pay nothing.
CREATE TRIGGER IF NOT EXISTS {steps_drop} AFTER DELETE ON {messages}
WHEN NOT EXISTS(SELECT 1 FROM {dead} d WHERE d.seq=OLD.seq)  -- A dead letter keeps them.
BEGIN
    DELETE FROM {steps} WHERE seq=OLD.seq;
END

-- name: step_save
INSERT OR REPLACE INTO {steps}(seq,name,result,done_at) VALUES(?,?,?,{t})

-- name: step_add
-- Like step_save, but it fails if the step exists. That rolls back the messages and statements that commit with it, so
-- a worker can repeat a save whose outcome is unknown.
INSERT INTO {steps}(seq,name,result,done_at) VALUES(?,?,?,{t})

-- name: sleep_save
-- The same transaction has parked the message until the sleep ends.
INSERT OR REPLACE INTO {steps}(seq,name,done_at)
SELECT seq,?,ifnull(parked_until,0) FROM {notes} WHERE seq=?

-- fragment: steps_of
-- The finished steps of message {x} as a list.
(SELECT json_group_array(json_array(name,result,done_at)) FROM {steps} WHERE seq={x})

-- name: steps
-- parameters: seq
SELECT {steps_of(:seq)}
