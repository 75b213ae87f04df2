-- The last heartbeat of each relay, with its conditions as JSON. It is only shown to operators.
CREATE TABLE {relays} (
    instance    varbinary(400) NOT NULL,
    conditions  mediumtext NOT NULL,
    has_stopped boolean NOT NULL,
    started_at  datetime(6) NOT NULL,
    seen_at     datetime(6) NOT NULL,
    PRIMARY KEY (instance)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
