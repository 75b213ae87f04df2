-- Events that wait for their time, apart from the outbox's indexes. A relay moves each to the outbox when it is due, so this table
-- has the outbox's constraints.
CREATE TABLE {scheduled} (
    -- The primary key, because InnoDB locks a duplicate of that without the gap before it.
    event_id        varbinary(256) NOT NULL DEFAULT (uuid()) CHECK (length(event_id) BETWEEN 1 AND 255),
    position        bigint NOT NULL AUTO_INCREMENT,
    not_before      datetime(6) NOT NULL CHECK (not_before >= '0001-01-02'),
    aggregate_id    varbinary(256) CHECK (length(aggregate_id) BETWEEN 1 AND 255),
    event_type      longtext,
    schema_version  longtext,
    trace_id        longtext,
    correlation_id  longtext,
    destination     varbinary(2001) NOT NULL CHECK (length(destination) <= 2000),
    routing_key     longtext NOT NULL DEFAULT (''),
    partition_key   longblob,
    headers         longtext,
    native          longtext,
    payload         longblob,
    occurred_at     datetime(6) NOT NULL DEFAULT (utc_timestamp(6)) CHECK (occurred_at >= '0001-01-02'),
    -- The keys are UTF-8.
    CHECK (CAST(CONVERT(concat_ws(' ', event_id, aggregate_id, destination) USING utf8mb4) AS BINARY)
        <=> concat_ws(' ', event_id, aggregate_id, destination)),
    PRIMARY KEY (event_id),
    UNIQUE KEY by_position (position),
    KEY by_due (not_before, position)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
