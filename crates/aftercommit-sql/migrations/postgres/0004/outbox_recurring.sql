-- How far each recurring event has been appended. A relay advances `next_at` in the transaction that appends the occurrences.
CREATE TABLE {recurring} (
    name          text COLLATE "C" PRIMARY KEY,
    definition    text NOT NULL,
    next_at       timestamptz NOT NULL,
    last_at       timestamptz,
    last_event_id text COLLATE "C"
);
