-- The state of each mirror, such as the changes that it cannot apply yet.
CREATE TABLE {mirror} (
    consumer_name varbinary(128) NOT NULL,
    source        varbinary(2000) NOT NULL,
    name          varbinary(255) NOT NULL,
    value         longtext NOT NULL,
    updated_at    datetime(6) NOT NULL,
    PRIMARY KEY (consumer_name, source, name)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
