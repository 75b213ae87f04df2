-- When the latest successful handler call of each source began, for the circuit breakers of all instances.
CREATE TABLE {successes} (
    consumer_name varbinary(128) NOT NULL,
    source        varbinary(2000) NOT NULL,
    began_at      datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, source)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
