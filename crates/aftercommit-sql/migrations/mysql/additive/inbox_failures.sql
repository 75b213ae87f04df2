-- A message that waits or is a dead letter. The id is the order of arrival. It starts above 10^12, so that imported dead
-- letters, which are older, can have lower ones.
CREATE TABLE {failures} (
    id              bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    fingerprint     varbinary(255) NOT NULL,
    consumer_name   varbinary(128) NOT NULL,
    source          varbinary(2000) NOT NULL,
    message_id      varbinary(255),
    event_type      varbinary(1024),
    key_id          varbinary(32) NOT NULL,
    state           varchar(16) NOT NULL CHECK (state IN ('waiting', 'retrying', 'early', 'dead')),
    stored_at       datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
    due_at          datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
    -- For an early event: its number, and its aggregate's last applied number when it was stored.
    sequence        bigint NOT NULL DEFAULT 0,
    last_applied    bigint,
    size            bigint NOT NULL,
    attempts        bigint NOT NULL DEFAULT 0,
    first_failed_at datetime(6),
    last_failed_at  datetime(6),
    failure_class   varchar(32),
    cause           mediumblob,
    last_error      mediumtext,
    -- One JSON object per line, the oldest first.
    history         mediumtext NOT NULL DEFAULT (''),
    message_key     longblob,
    envelope        longtext NOT NULL,
    body            longblob,
    -- The generated columns replace partial indexes and indexes of expressions.
    waiting_key     varbinary(32) GENERATED ALWAYS AS (CASE WHEN state <> 'dead' THEN key_id END) STORED,
    dead_key        varbinary(32) GENERATED ALWAYS AS (CASE WHEN state = 'dead' THEN key_id END) STORED,
    listed_at       datetime(6) GENERATED ALWAYS AS (coalesce(last_failed_at, stored_at)) STORED,
    UNIQUE KEY by_fingerprint (fingerprint),
    KEY waiting_in_order (waiting_key, sequence, id),
    KEY waiting_by_due (waiting_key, due_at, id),
    KEY dead_in_order (dead_key, id),
    KEY by_consumer (consumer_name, state, id),
    KEY by_message (message_id, consumer_name),
    -- For searching dead letters.
    KEY by_time (state, listed_at, id),
    KEY by_type (event_type, state, listed_at, id),
    KEY by_key (message_key(128))
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit' AUTO_INCREMENT = 1000000000001;
