-- How far each recurring event has been appended. A relay advances `next_at` in the transaction that appends the occurrences.
CREATE TABLE {recurring} (
    name          TEXT NOT NULL COLLATE BINARY PRIMARY KEY,
    definition    TEXT NOT NULL,
    next_at       TEXT NOT NULL,
    last_at       TEXT,
    last_event_id TEXT COLLATE BINARY
) STRICT, WITHOUT ROWID;
