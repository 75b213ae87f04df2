-- A key that has waiting rows in the failure table. One instance at a time owns it.
CREATE TABLE {failure_keys} (
    key_id        varbinary(32) PRIMARY KEY,
    consumer_name varbinary(128) NOT NULL,
    source        varbinary(2000) NOT NULL,
    -- When to inspect its rows or, if it has an owner, when the lease expires. Too early a time is harmless.
    due_at        datetime(6) NOT NULL,
    first_id      bigint NOT NULL DEFAULT 0,
    -- A hash of the partition that delivered its first row. It only decides whose turn it is.
    partition_id  bigint NOT NULL DEFAULT 0,
    owner         varbinary(512),
    -- For the early events of an aggregate: its id, and their lowest number.
    aggregate_id  varbinary(255),
    next_sequence bigint,
    KEY by_due (consumer_name, source, due_at, first_id),
    KEY by_aggregate (consumer_name, source, aggregate_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
