-- Events that wait for their time, apart from the outbox's indexes. A relay moves each to the outbox when it is due, so this table
-- has the outbox's constraints.
CREATE TABLE {scheduled} (
    position        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    event_id        text COLLATE "C" NOT NULL UNIQUE DEFAULT gen_random_uuid()::text
                    CHECK (octet_length(event_id) BETWEEN 1 AND 255),
    not_before      timestamptz NOT NULL
                    CHECK (not_before BETWEEN '0001-01-02 00:00:00Z' AND '9999-12-30 00:00:00Z'),
    aggregate_id    text COLLATE "C" CHECK (octet_length(aggregate_id) BETWEEN 1 AND 255),
    event_type      text,
    schema_version  text,
    trace_id        text,
    correlation_id  text,
    -- A longer one could exceed the size of an index entry in the outbox.
    destination     text COLLATE "C" NOT NULL CHECK (octet_length(destination) <= 2000),
    routing_key     text NOT NULL DEFAULT '',
    partition_key   bytea,
    headers         json,
    native          json,
    payload         bytea,
    occurred_at     timestamptz NOT NULL DEFAULT now()
                    CHECK (occurred_at BETWEEN '0001-01-02 00:00:00Z' AND '9999-12-30 00:00:00Z')
);
CREATE INDEX ON {scheduled} (not_before, position);
