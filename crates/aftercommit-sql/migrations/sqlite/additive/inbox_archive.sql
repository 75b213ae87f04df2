-- A message can be handled again after its record was archived, so the time is part of the key.
CREATE TABLE {archive} (
    consumer_name TEXT NOT NULL COLLATE BINARY,
    message_id    TEXT NOT NULL COLLATE BINARY,
    processed_at  TEXT NOT NULL,
    archived_at   TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now')),
    PRIMARY KEY (consumer_name, message_id, processed_at)
) STRICT, WITHOUT ROWID;
