-- The last event that a consumer has applied for each aggregate whose events are numbered.
CREATE TABLE IF NOT EXISTS {sequences} (
    consumer_name varbinary(129) NOT NULL CHECK (length(consumer_name) BETWEEN 1 AND 128),
    aggregate_id  varbinary(256) NOT NULL CHECK (length(aggregate_id) BETWEEN 1 AND 255),
    last_applied  bigint NOT NULL CHECK (last_applied >= 0),
    updated_at    datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
    PRIMARY KEY (consumer_name, aggregate_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
