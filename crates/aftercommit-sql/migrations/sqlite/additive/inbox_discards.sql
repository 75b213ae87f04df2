-- A message that the change `audit_id` discarded. The row is committed first, and `kept` becomes 1 if the message was not removed.
CREATE TABLE {discards} (
    audit_id      INTEGER NOT NULL,
    ordinal       INTEGER NOT NULL,
    message_id    TEXT,
    consumer_name TEXT,
    origin        TEXT,
    kept          INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (audit_id, ordinal)
) STRICT, WITHOUT ROWID;
CREATE INDEX "{prefix}inbox_discards_by_message" ON {discards} (message_id);
