-- A consumer that an operator has paused.
CREATE TABLE {pauses} (
    consumer_name varbinary(128) NOT NULL PRIMARY KEY,
    reason        mediumtext NOT NULL,
    paused_at     datetime(6) NOT NULL
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
