-- Coordinates the instances of a consumer, and records what was pruned.
CREATE TABLE {retention} (
    consumer_name     varbinary(128) PRIMARY KEY,
    retention_seconds double precision,
    archives          boolean NOT NULL DEFAULT false,
    behind_at         datetime(6),
    caught_up_at      datetime(6),
    prune_started_at  datetime(6),
    pruned_through    datetime(6)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
