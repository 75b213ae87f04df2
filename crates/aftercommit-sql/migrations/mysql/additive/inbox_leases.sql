-- A message that was leased. The row is deleted when the first attempt completes, and otherwise with the inbox record.
CREATE TABLE {leases} (
    consumer_name varbinary(128) NOT NULL,
    message_id    varbinary(255) NOT NULL,
    attempts      integer NOT NULL DEFAULT 1,
    token         varbinary(512),
    taken_from    varbinary(512),
    acquired_at   datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
    expires_at    datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, message_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
