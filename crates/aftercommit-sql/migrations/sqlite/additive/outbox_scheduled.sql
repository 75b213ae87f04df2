-- Events that wait for their time, apart from the outbox's indexes. A relay moves each to the outbox when it is due, so this table
-- has the outbox's constraints.
CREATE TABLE {scheduled} (
    position        INTEGER PRIMARY KEY,
    event_id        TEXT NOT NULL COLLATE BINARY UNIQUE DEFAULT (lower(hex(randomblob(16))))
                    CHECK (length(CAST(event_id AS BLOB)) BETWEEN 1 AND 255 AND instr(event_id, char(0)) = 0),
    -- Times are compared as text, so they have one form.
    not_before      TEXT NOT NULL CHECK (not_before IS strftime('%Y-%m-%dT%H:%M:%fZ', not_before)),
    aggregate_id    TEXT COLLATE BINARY CHECK (length(CAST(aggregate_id AS BLOB)) BETWEEN 1 AND 255),
    event_type      TEXT,
    schema_version  TEXT,
    trace_id        TEXT,
    correlation_id  TEXT,
    destination     TEXT NOT NULL COLLATE BINARY,
    routing_key     TEXT NOT NULL DEFAULT '',
    partition_key   BLOB,
    headers         TEXT CHECK (headers IS NULL OR json_valid(headers)),
    native          TEXT CHECK (native IS NULL OR json_valid(native)),
    payload         BLOB,
    occurred_at     TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now'))
) STRICT;
CREATE INDEX "{prefix}outbox_scheduled_due" ON {scheduled} (not_before, position);
