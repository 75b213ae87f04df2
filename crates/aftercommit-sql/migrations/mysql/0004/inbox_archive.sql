-- An archived record keeps its type.
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = {schema} AND table_name = '{prefix}inbox_archive' AND column_name = 'event_type'), 'DO 0',
    CONCAT('ALTER TABLE ', {quoted_schema}, '.{prefix}inbox_archive ADD COLUMN event_type varbinary(1024)'));
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;
