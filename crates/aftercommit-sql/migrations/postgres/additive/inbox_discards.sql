-- A message that the change `audit_id` discarded. The row is committed first, and `kept` becomes 1 if the message was not removed.
CREATE TABLE {discards} (
    audit_id      bigint NOT NULL,
    ordinal       bigint NOT NULL,
    message_id    text COLLATE "C",
    consumer_name text COLLATE "C",
    origin        text,
    kept          integer NOT NULL DEFAULT 0,
    PRIMARY KEY (audit_id, ordinal)
);
CREATE INDEX ON {discards} (message_id);
