-- A message that the change `audit_id` discarded. The row is committed first, and `kept` becomes 1 if the message was not removed.
CREATE TABLE {discards} (
    audit_id      bigint NOT NULL,
    ordinal       bigint NOT NULL,
    message_id    varbinary(512),
    consumer_name text,
    origin        text,
    kept          integer NOT NULL DEFAULT 0,
    PRIMARY KEY (audit_id, ordinal),
    KEY by_message (message_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
