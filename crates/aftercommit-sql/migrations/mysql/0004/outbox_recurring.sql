-- How far each recurring event has been appended. A relay advances `next_at` in the transaction that appends the occurrences.
CREATE TABLE {recurring} (
    name          varbinary(128) NOT NULL,
    definition    longtext NOT NULL,
    next_at       datetime(6) NOT NULL,
    last_at       datetime(6),
    last_event_id varbinary(256),
    PRIMARY KEY (name)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
