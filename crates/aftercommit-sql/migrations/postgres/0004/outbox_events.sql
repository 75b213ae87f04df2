-- The unpublished events that are ordered by their positions. A claim changes none of these columns, so it adds no index entry.
CREATE INDEX "{prefix}outbox_append_order" ON {events} (aggregate_id, destination, position)
    WHERE published_at IS NULL AND coalesce(sequence, 0) = 0 AND aggregate_id IS NOT NULL;
