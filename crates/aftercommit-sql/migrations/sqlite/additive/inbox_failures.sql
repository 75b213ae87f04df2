-- A message that waits or is a dead letter. The id is the order of arrival. It starts above 10^12, so that imported dead
-- letters, which are older, can have lower ones.
CREATE TABLE {failures} (
    id              INTEGER PRIMARY KEY AUTOINCREMENT,
    fingerprint     TEXT NOT NULL UNIQUE,
    consumer_name   TEXT NOT NULL CHECK (length(CAST(consumer_name AS BLOB)) BETWEEN 1 AND 128),
    source          TEXT NOT NULL,
    message_id      TEXT,
    event_type      TEXT,
    key_id          TEXT NOT NULL,
    state           TEXT NOT NULL CHECK (state IN ('waiting', 'retrying', 'early', 'dead')),
    stored_at       TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now')),
    due_at          TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now')),
    -- For an early event: its number, and its aggregate's last applied number when it was stored.
    sequence        INTEGER NOT NULL DEFAULT 0,
    last_applied    INTEGER,
    size            INTEGER NOT NULL,
    attempts        INTEGER NOT NULL DEFAULT 0,
    first_failed_at TEXT,
    last_failed_at  TEXT,
    failure_class   TEXT,
    cause           TEXT,
    last_error      TEXT,
    -- One JSON object per line, the oldest first.
    history         TEXT NOT NULL DEFAULT '',
    message_key     BLOB,
    envelope        TEXT NOT NULL,
    body            BLOB
) STRICT;
INSERT INTO sqlite_sequence (name, seq) VALUES ('{prefix}inbox_failures', 1000000000000);
CREATE INDEX "{prefix}inbox_failures_order" ON {failures} (key_id, sequence, id) WHERE state <> 'dead';
CREATE INDEX "{prefix}inbox_failures_due" ON {failures} (key_id, due_at, id) WHERE state <> 'dead';
CREATE INDEX "{prefix}inbox_failures_dead_key" ON {failures} (key_id, id) WHERE state = 'dead';
CREATE INDEX "{prefix}inbox_failures_state" ON {failures} (consumer_name, state, id);
-- For pruning, which keeps the inbox records of these messages.
CREATE INDEX "{prefix}inbox_failures_waiting_id" ON {failures} (message_id, consumer_name) WHERE state <> 'dead';
-- For searching dead letters. Queries repeat these expressions exactly.
CREATE INDEX "{prefix}inbox_failures_by_id" ON {failures} (message_id, coalesce(last_failed_at, stored_at), id)
    WHERE state = 'dead' AND message_id IS NOT NULL;
CREATE INDEX "{prefix}inbox_failures_by_key" ON {failures} (
    substr(message_key, 1, 128),
    (consumer_name || char(9) || source || char(9) || coalesce(failure_class, '') || char(9) || coalesce(event_type, '') || ''),
    coalesce(last_failed_at, stored_at), id
) WHERE state = 'dead' AND message_key IS NOT NULL;
CREATE INDEX "{prefix}inbox_failures_by_type" ON {failures} (
    (consumer_name || char(9) || source || char(9) || coalesce(failure_class, '') || char(9) || coalesce(event_type, '')),
    coalesce(last_failed_at, stored_at), id
) WHERE state = 'dead';
CREATE INDEX "{prefix}inbox_failures_by_cause" ON {failures} (
    (consumer_name || char(9) || source || char(9) || coalesce(failure_class, '') || char(9) || coalesce(event_type, '')
        || char(9) || coalesce(cause, '')),
    coalesce(last_failed_at, stored_at), id
) WHERE state = 'dead';
