-- Offsets that the broker deleted unread, up to and excluding `end_offset`. A row stays until an operator acknowledges it.
CREATE TABLE {losses} (
    consumer_name  TEXT NOT NULL COLLATE BINARY,
    source         TEXT NOT NULL COLLATE BINARY,
    partition_name TEXT NOT NULL COLLATE BINARY,
    first_offset   INTEGER NOT NULL,
    end_offset     INTEGER NOT NULL,
    detected_at    TEXT NOT NULL,
    PRIMARY KEY (consumer_name, source, partition_name, first_offset)
) STRICT, WITHOUT ROWID;
