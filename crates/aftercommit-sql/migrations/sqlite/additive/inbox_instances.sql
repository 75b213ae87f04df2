-- The last heartbeat of each subscription of a running process. It is only shown to operators.
CREATE TABLE {instances} (
    consumer_name TEXT NOT NULL COLLATE BINARY,
    source        TEXT NOT NULL COLLATE BINARY,
    instance      TEXT NOT NULL COLLATE BINARY,
    state         TEXT NOT NULL,
    lag           INTEGER,
    last_error    TEXT,
    last_error_at TEXT,
    started_at    TEXT NOT NULL,
    seen_at       TEXT NOT NULL,
    PRIMARY KEY (consumer_name, source, instance)
) STRICT, WITHOUT ROWID;
