-- An operator's change of the inbox or the outbox. The row is committed before the change begins.
CREATE TABLE {audit} (
    id         bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    operator   mediumtext NOT NULL,
    origin     mediumtext NOT NULL,
    action     mediumtext NOT NULL,
    target     mediumtext NOT NULL,
    message_id varbinary(512),
    selected   bigint,
    status     varchar(16) NOT NULL DEFAULT 'running',
    changed    bigint NOT NULL DEFAULT 0,
    kept       bigint NOT NULL DEFAULT 0,
    note       mediumtext NOT NULL DEFAULT (''),
    stopped_by mediumtext,
    started_at datetime(6) NOT NULL,
    updated_at datetime(6) NOT NULL,
    KEY by_message (message_id, id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
