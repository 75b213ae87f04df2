-- Coordinates the instances of a consumer, and records what was pruned.
CREATE TABLE {retention} (
    consumer_name     TEXT NOT NULL COLLATE BINARY PRIMARY KEY,
    retention_seconds REAL,
    archives          INTEGER NOT NULL DEFAULT 0,
    behind_at         TEXT,
    caught_up_at      TEXT,
    prune_started_at  TEXT,
    pruned_through    TEXT
) STRICT, WITHOUT ROWID;
