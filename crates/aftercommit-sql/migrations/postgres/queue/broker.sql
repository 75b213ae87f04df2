-- One row. A closed broker accepts no message, because its services have moved to another.
CREATE TABLE aftercommit_queue_broker (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    version     integer NOT NULL,
    id          uuid NOT NULL DEFAULT gen_random_uuid(),
    closed_at   timestamptz
);
