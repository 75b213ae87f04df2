-- A message that was leased. The row is deleted when the first attempt completes, and otherwise with the inbox record.
CREATE TABLE {leases} (
    consumer_name TEXT NOT NULL COLLATE BINARY CHECK (length(CAST(consumer_name AS BLOB)) BETWEEN 1 AND 128),
    message_id    TEXT NOT NULL COLLATE BINARY CHECK (length(CAST(message_id AS BLOB)) BETWEEN 1 AND 255),
    attempts      INTEGER NOT NULL DEFAULT 1,
    token         TEXT,
    taken_from    TEXT,
    acquired_at   TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now')),
    expires_at    TEXT NOT NULL,
    PRIMARY KEY (consumer_name, message_id)
) STRICT, WITHOUT ROWID;
