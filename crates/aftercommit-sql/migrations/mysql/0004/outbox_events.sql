
-- Finds an aggregate's unpublished events without a sequence. `by_queue` lacks those that were refused. InnoDB builds it online.
SET @aftercommit = IF(EXISTS (SELECT 1 FROM information_schema.statistics WHERE table_schema = {schema}
    AND table_name = '{prefix}outbox_events' AND index_name = 'by_publication' AND column_name = 'aggregate_id'), 'DO 0',
    CONCAT('ALTER TABLE ', {quoted_schema}, '.{prefix}outbox_events
        DROP KEY by_publication,
        ADD KEY by_publication (published_at, aggregate_id, destination, sequence, position)'));
PREPARE aftercommit FROM @aftercommit;
EXECUTE aftercommit;
