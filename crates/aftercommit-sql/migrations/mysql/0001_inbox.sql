-- Keys are binary, because collations can merge case, accents and trailing spaces. A column with a length check is one byte wider
-- than the check allows, so that a value which a non-strict session truncates still fails. Times are in UTC.
CREATE TABLE IF NOT EXISTS {messages} (
    consumer_name varbinary(129) NOT NULL CHECK (length(consumer_name) BETWEEN 1 AND 128),
    message_id    varbinary(256) NOT NULL CHECK (length(message_id) BETWEEN 1 AND 255),
    processed_at  datetime(6) NOT NULL DEFAULT (utc_timestamp(6)),
    -- A random number that identifies the transaction which wrote the record.
    claim_token   bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (consumer_name, message_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
CREATE TABLE IF NOT EXISTS {attempts} (
    consumer_name   varbinary(129) NOT NULL CHECK (length(consumer_name) BETWEEN 1 AND 128),
    message_id      varbinary(256) NOT NULL CHECK (length(message_id) BETWEEN 1 AND 255),
    failures        integer NOT NULL DEFAULT 0 CHECK (failures >= 0),
    starts          integer NOT NULL DEFAULT 0 CHECK (starts >= 0),
    first_failed_at datetime(6),
    last_failed_at  datetime(6),
    last_error      mediumtext,
    PRIMARY KEY (consumer_name, message_id)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
