-- What an instance observes about itself, as JSON. Schema 3 had that in a table whose rows expired with the heartbeats.
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = {schema} AND table_name = '{prefix}inbox_instances' AND column_name = 'conditions'), 'DO 0',
    CONCAT('ALTER TABLE ', {quoted_schema}, '.{prefix}inbox_instances ADD COLUMN conditions mediumtext'));
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.tables
    WHERE table_schema = {schema} AND table_name = '{prefix}inbox_conditions' AND table_comment = 'aftercommit'),
    CONCAT('DROP TABLE ', {quoted_schema}, '.{prefix}inbox_conditions'), 'DO 0');
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;
