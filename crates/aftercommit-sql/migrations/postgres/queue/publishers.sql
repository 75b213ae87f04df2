-- The last heartbeat of each publisher. The broker is not closed while it has one.
CREATE TABLE aftercommit_queue_publishers (
    id      uuid PRIMARY KEY,
    process text NOT NULL,
    seen_at timestamptz NOT NULL
);
