-- A key that has waiting rows in the failure table. One instance at a time owns it.
CREATE TABLE {failure_keys} (
    key_id        TEXT PRIMARY KEY,
    consumer_name TEXT NOT NULL,
    source        TEXT NOT NULL,
    -- When to inspect its rows or, if it has an owner, when the lease expires. Too early a time is harmless.
    due_at        TEXT NOT NULL,
    first_id      INTEGER NOT NULL DEFAULT 0,
    -- A hash of the partition that delivered its first row. It only decides whose turn it is.
    partition_id  INTEGER NOT NULL DEFAULT 0,
    owner         TEXT,
    -- For the early events of an aggregate: its id, and their lowest number.
    aggregate_id  TEXT,
    next_sequence INTEGER
) STRICT, WITHOUT ROWID;
CREATE INDEX "{prefix}inbox_failure_keys_due" ON {failure_keys} (consumer_name, source, due_at, first_id);
CREATE INDEX "{prefix}inbox_failure_keys_early" ON {failure_keys} (consumer_name, source) WHERE aggregate_id IS NOT NULL;
