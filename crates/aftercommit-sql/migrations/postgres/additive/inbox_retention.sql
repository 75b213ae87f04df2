-- Coordinates the instances of a consumer, and records what was pruned.
CREATE TABLE {retention} (
    consumer_name     text COLLATE "C" PRIMARY KEY,
    retention_seconds double precision,
    archives          boolean NOT NULL DEFAULT false,
    behind_at         timestamptz,
    caught_up_at      timestamptz,
    prune_started_at  timestamptz,
    pruned_through    timestamptz
);
