-- The unpublished events that are ordered by their positions. With `sequence IS NULL`, the planner would read the unique index of
-- sequences instead, which also holds the published events.
CREATE INDEX IF NOT EXISTS "{prefix}outbox_append_order" ON {events} (aggregate_id, destination, position)
    WHERE published_at IS NULL AND coalesce(sequence, 0) = 0 AND aggregate_id IS NOT NULL;
-- It lacks the events that were refused.
DROP INDEX IF EXISTS "{prefix}outbox_unsequenced";
