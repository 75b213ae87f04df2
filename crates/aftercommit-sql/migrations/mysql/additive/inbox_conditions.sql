-- What an instance observes about itself, as JSON. A row counts only while heartbeats renew it.
CREATE TABLE {conditions} (
    consumer_name varbinary(128) NOT NULL,
    source        varbinary(2000) NOT NULL,
    instance      varbinary(400) NOT NULL,
    conditions    mediumtext NOT NULL,
    seen_at       datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, source, instance)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
