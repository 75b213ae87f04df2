-- A consumer that an operator has paused.
CREATE TABLE {pauses} (
    consumer_name TEXT NOT NULL COLLATE BINARY PRIMARY KEY,
    reason        TEXT NOT NULL,
    paused_at     TEXT NOT NULL
) STRICT, WITHOUT ROWID;
