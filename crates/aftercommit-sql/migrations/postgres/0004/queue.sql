ALTER TABLE aftercommit_queue_queues
    -- The ordered source that has leased the whole queue, and the end of that lease.
    ADD COLUMN owner       uuid,
    ADD COLUMN owned_until timestamptz,
    -- How many messages the owner may have received, which a takeover marks as delivered.
    ADD COLUMN prefetch    integer;
-- A message is read once and deleted, so compressing it costs more than it saves.
ALTER TABLE aftercommit_queue_messages ALTER COLUMN body SET STORAGE EXTERNAL;
