-- The last heartbeat of each relay, with its conditions as JSON. It is only shown to operators.
CREATE TABLE {relays} (
    instance    TEXT NOT NULL COLLATE BINARY,
    conditions  TEXT NOT NULL,
    has_stopped INTEGER NOT NULL,
    started_at  TEXT NOT NULL,
    seen_at     TEXT NOT NULL,
    PRIMARY KEY (instance)
) STRICT, WITHOUT ROWID;
