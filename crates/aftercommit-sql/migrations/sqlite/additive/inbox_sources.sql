-- How far each instance knows its source to be consumed. The rows of a source without instances stay until it is forgotten.
CREATE TABLE {sources} (
    consumer_name     TEXT NOT NULL COLLATE BINARY,
    broker            TEXT NOT NULL COLLATE BINARY,
    source            TEXT NOT NULL COLLATE BINARY,
    instance          TEXT NOT NULL COLLATE BINARY,
    retention_ms      INTEGER,
    delivered_through TEXT,
    consumed_through  TEXT,
    expires_at        TEXT NOT NULL,
    PRIMARY KEY (consumer_name, broker, source, instance)
) STRICT, WITHOUT ROWID;
