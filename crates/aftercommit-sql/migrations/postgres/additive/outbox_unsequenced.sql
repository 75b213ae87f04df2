-- The events that are published in insertion order. A claim changes none of these columns, so it adds no index entry.
CREATE INDEX "{prefix}outbox_unsequenced" ON {events} (aggregate_id, destination, position)
    WHERE outcome IS NULL AND sequence IS NULL AND aggregate_id IS NOT NULL AND attempts = 0;
