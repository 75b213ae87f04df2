-- `kind` is 'offsets', 'source', 'gap' or 'difference'. Only the first has offsets.
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = {schema} AND table_name = '{prefix}inbox_losses' AND column_name = 'kind'), 'DO 0',
    CONCAT('ALTER TABLE ', {quoted_schema}, '.{prefix}inbox_losses
        ADD COLUMN kind varbinary(16) NOT NULL DEFAULT ''offsets'',
        ADD COLUMN is_certain boolean NOT NULL DEFAULT true,
        DROP PRIMARY KEY,
        ADD PRIMARY KEY (consumer_name, source, kind, partition_name, first_offset, is_certain)'));
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;

-- Schema 3 had the kind as an empty range of offsets, and appended ' (possibly)' to the partition of a loss that is not certain.
UPDATE {losses} SET
    kind = CASE first_offset WHEN -1 THEN 'gap' WHEN -2 THEN 'difference' ELSE 'source' END, first_offset = 0, end_offset = 0
WHERE kind = 'offsets' AND first_offset = end_offset;
UPDATE {losses} SET is_certain = false, partition_name = left(partition_name, length(partition_name) - 11)
WHERE is_certain AND partition_name LIKE '% (possibly)';
