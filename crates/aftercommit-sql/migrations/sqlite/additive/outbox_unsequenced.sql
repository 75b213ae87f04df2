-- The events that are published in insertion order. With `sequence IS NULL`, the planner would read the unique index of
-- sequences instead, which also holds the published events.
CREATE INDEX IF NOT EXISTS "{prefix}outbox_unsequenced" ON {events} (aggregate_id, destination, position)
    WHERE outcome IS NULL AND +sequence IS NULL AND aggregate_id IS NOT NULL AND attempts = 0;
