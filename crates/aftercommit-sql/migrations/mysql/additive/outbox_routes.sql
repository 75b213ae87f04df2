-- The checks of each required consumer's route. While `missing_at` is set, the events that were published since `verified_at` are
-- still to be published again. `version` counts the checks that found the route missing.
CREATE TABLE {routes} (
    consumer_name varbinary(128) NOT NULL,
    source        varbinary(2000) NOT NULL,
    verified_at   datetime(6) NOT NULL,
    missing_at    datetime(6),
    version       bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (consumer_name, source)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
