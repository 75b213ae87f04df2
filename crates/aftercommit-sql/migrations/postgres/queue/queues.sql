CREATE TABLE aftercommit_queue_queues (
    name             text COLLATE "C" PRIMARY KEY,
    -- No message has a lower position, so scans start here instead of passing the deleted rows that a snapshot still holds.
    head             bigint NOT NULL DEFAULT 0,
    -- When its consumer last reported that it has its source on another broker.
    ready_to_move_at timestamptz
);
