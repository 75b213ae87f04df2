-- The sources whose events have advanced an aggregate's sequence.
CREATE TABLE {aggregates} (
    consumer_name varbinary(128) NOT NULL,
    aggregate_id  varbinary(255) NOT NULL,
    source        varbinary(2001) NOT NULL CHECK (length(source) <= 2000),
    PRIMARY KEY (consumer_name, aggregate_id, source)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
