-- The last heartbeat of each subscription of a running process. It is only shown to operators.
CREATE TABLE {instances} (
    consumer_name varbinary(128) NOT NULL,
    source        varbinary(2000) NOT NULL,
    instance      varbinary(400) NOT NULL,
    state         mediumtext NOT NULL,
    `lag`         bigint,
    last_error    mediumtext,
    last_error_at datetime(6),
    started_at    datetime(6) NOT NULL,
    seen_at       datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, source, instance)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
