CREATE TABLE aftercommit_queue_routes (
    exchange text COLLATE "C" NOT NULL REFERENCES aftercommit_queue_exchanges ON DELETE CASCADE,
    -- Compared as a whole; '#' matches every key.
    key      text COLLATE "C" NOT NULL,
    queue    text COLLATE "C" NOT NULL REFERENCES aftercommit_queue_queues ON DELETE CASCADE,
    PRIMARY KEY (exchange, key, queue)
);
