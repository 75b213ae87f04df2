-- A message can be handled again after its record was archived, so the time is part of the key.
CREATE TABLE {archive} (
    consumer_name varbinary(128) NOT NULL,
    message_id    varbinary(255) NOT NULL,
    processed_at  datetime(6) NOT NULL,
    archived_at   datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
    PRIMARY KEY (consumer_name, message_id, processed_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
