-- How far each instance knows its source to be consumed. The rows of a source without instances stay until it is forgotten.
CREATE TABLE {sources} (
    consumer_name     varbinary(128) NOT NULL,
    broker            varbinary(512) NOT NULL,
    source            varbinary(2000) NOT NULL,
    instance          varbinary(400) NOT NULL,
    retention_ms      bigint,
    delivered_through datetime(6),
    consumed_through  datetime(6),
    expires_at        datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, broker, source, instance)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
