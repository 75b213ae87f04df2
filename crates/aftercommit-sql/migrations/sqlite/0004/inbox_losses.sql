-- `kind` is 'offsets', 'source', 'gap' or 'difference'. Only the first has offsets.
-- SQLite cannot change a primary key, so the table is created again.
CREATE TEMPORARY TABLE aftercommit_losses AS SELECT * FROM {losses};
DROP TABLE {losses};
CREATE TABLE {losses} (
    consumer_name  TEXT NOT NULL COLLATE BINARY,
    source         TEXT NOT NULL COLLATE BINARY,
    partition_name TEXT NOT NULL COLLATE BINARY,
    first_offset   INTEGER NOT NULL,
    end_offset     INTEGER NOT NULL,
    detected_at    TEXT NOT NULL,
    kind           TEXT NOT NULL DEFAULT 'offsets',
    is_certain     INTEGER NOT NULL DEFAULT 1,
    PRIMARY KEY (consumer_name, source, kind, partition_name, first_offset, is_certain)
) STRICT, WITHOUT ROWID;
INSERT INTO {losses} (consumer_name, source, partition_name, first_offset, end_offset, detected_at)
SELECT consumer_name, source, partition_name, first_offset, end_offset, detected_at FROM aftercommit_losses;
DROP TABLE aftercommit_losses;

-- Schema 3 had the kind as an empty range of offsets, and appended ' (possibly)' to the partition of a loss that is not certain.
UPDATE {losses} SET
    kind = CASE first_offset WHEN -1 THEN 'gap' WHEN -2 THEN 'difference' ELSE 'source' END, first_offset = 0, end_offset = 0
WHERE kind = 'offsets' AND first_offset = end_offset;
UPDATE {losses} SET is_certain = false, partition_name = substr(partition_name, 1, length(partition_name) - 11)
WHERE is_certain AND partition_name LIKE '% (possibly)';
