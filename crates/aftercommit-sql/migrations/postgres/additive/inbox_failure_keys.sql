-- A key that has waiting rows in the failure table. One instance at a time owns it.
CREATE TABLE {failure_keys} (
    key_id        text COLLATE "C" PRIMARY KEY,
    consumer_name text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    -- When to inspect its rows or, if it has an owner, when the lease expires. Too early a time is harmless.
    due_at        timestamptz NOT NULL,
    first_id      bigint NOT NULL DEFAULT 0,
    -- A hash of the partition that delivered its first row. It only decides whose turn it is.
    partition_id  bigint NOT NULL DEFAULT 0,
    owner         text COLLATE "C",
    -- For the early events of an aggregate: its id, and their lowest number.
    aggregate_id  text COLLATE "C",
    next_sequence bigint
);
CREATE INDEX ON {failure_keys} (consumer_name, source, due_at, first_id);
CREATE INDEX ON {failure_keys} (consumer_name, source) WHERE aggregate_id IS NOT NULL;
