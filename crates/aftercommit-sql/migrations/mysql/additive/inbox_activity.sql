-- What the instances of a subscription did in one minute. It is only shown to operators.
CREATE TABLE {activity} (
    consumer_name   varbinary(128) NOT NULL,
    source          varbinary(2000) NOT NULL,
    -- Minutes since 1970.
    minute          bigint NOT NULL,
    failure_storage mediumtext NOT NULL,
    handled         bigint NOT NULL,
    retried         bigint NOT NULL,
    dead_lettered   bigint NOT NULL,
    PRIMARY KEY (consumer_name, source, minute)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
