-- An operator's change of the inbox or the outbox. The row is committed before the change begins.
CREATE TABLE {audit} (
    id         INTEGER PRIMARY KEY AUTOINCREMENT,
    operator   TEXT NOT NULL,
    origin     TEXT NOT NULL,
    action     TEXT NOT NULL,
    target     TEXT NOT NULL,
    message_id TEXT,
    selected   INTEGER,
    status     TEXT NOT NULL DEFAULT 'running',
    changed    INTEGER NOT NULL DEFAULT 0,
    kept       INTEGER NOT NULL DEFAULT 0,
    note       TEXT NOT NULL DEFAULT '',
    stopped_by TEXT,
    started_at TEXT NOT NULL,
    updated_at TEXT NOT NULL
) STRICT;
CREATE INDEX "{prefix}inbox_audit_by_message" ON {audit} (message_id, id) WHERE message_id IS NOT NULL;
