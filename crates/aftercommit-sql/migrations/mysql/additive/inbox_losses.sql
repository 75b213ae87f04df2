-- Offsets that the broker deleted unread, up to and excluding `end_offset`. A row stays until an operator acknowledges it.
CREATE TABLE {losses} (
    consumer_name  varbinary(128) NOT NULL,
    source         varbinary(2000) NOT NULL,
    partition_name varbinary(600) NOT NULL,
    first_offset   bigint NOT NULL,
    end_offset     bigint NOT NULL,
    detected_at    datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, source, partition_name, first_offset)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
