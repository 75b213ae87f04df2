-- A producer gives the destination and the payload. Everything else has a default.
CREATE TABLE IF NOT EXISTS {events} (
    -- The order of insertion.
    position        bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    event_id        varbinary(256) NOT NULL DEFAULT (uuid()) CHECK (length(event_id) BETWEEN 1 AND 255),
    aggregate_id    varbinary(256) CHECK (length(aggregate_id) BETWEEN 1 AND 255),
    sequence        bigint CHECK (sequence >= 1),
    event_type      longtext,
    schema_version  longtext,
    trace_id        longtext,
    correlation_id  longtext,
    destination     varbinary(2001) NOT NULL CHECK (length(destination) <= 2000),
    routing_key     longtext NOT NULL DEFAULT (''),
    partition_key   longblob,
    -- JSON as text, because MySQL's JSON type reorders keys.
    headers         longtext,
    native          longtext,
    payload         longblob,
    occurred_at     datetime(6) NOT NULL DEFAULT (utc_timestamp(6)) CHECK (occurred_at >= '0001-01-02'),
    status          varchar(16) NOT NULL DEFAULT 'pending' CHECK (status IN ('pending', 'processing', 'published', 'failed')),
    attempts        integer NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    claims          integer NOT NULL DEFAULT 0 CHECK (claims >= 0),
    next_attempt_at datetime(6) NOT NULL DEFAULT (utc_timestamp(6)) CHECK (next_attempt_at >= '0001-01-02'),
    last_error      mediumtext,
    claim_token     blob,
    locked_until    datetime(6),
    published_at    datetime(6),
    -- The generated columns replace partial indexes. A claim changes none of them, so it writes no index entry.
    outcome         varchar(16) GENERATED ALWAYS AS (CASE WHEN status IN ('published', 'failed') THEN status END) STORED,
    -- 1 while the event is published in the order of its sequence, 2 while it is published in insertion order.
    queue           tinyint GENERATED ALWAYS AS (CASE
                        WHEN status = 'published' OR aggregate_id IS NULL THEN NULL
                        WHEN sequence IS NOT NULL THEN 1
                        WHEN status <> 'failed' AND attempts = 0 THEN 2 END) STORED,
    payload_size    bigint GENERATED ALWAYS AS (length(payload)) STORED,
    CHECK (sequence IS NULL OR aggregate_id IS NOT NULL),
    CHECK ((status = 'published') = (published_at IS NOT NULL)),
    CHECK ((status = 'processing') = (claim_token IS NOT NULL)),
    CHECK ((status = 'processing') = (locked_until IS NOT NULL)),
    -- The keys are UTF-8.
    CHECK (CAST(CONVERT(concat_ws(' ', event_id, aggregate_id, destination) USING utf8mb4) AS BINARY)
        <=> concat_ws(' ', event_id, aggregate_id, destination)),
    UNIQUE KEY by_id (event_id),
    UNIQUE KEY by_sequence (aggregate_id, sequence),
    -- It has all that a claim reads from its window, which may be a long backlog behind leased events.
    KEY by_due (outcome, next_attempt_at, position, attempts, queue, aggregate_id, destination),
    KEY by_queue (queue, aggregate_id, destination, sequence, position),
    KEY by_publication (published_at)
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC DEFAULT CHARSET = utf8mb4 COLLATE = utf8mb4_bin COMMENT = 'aftercommit';
