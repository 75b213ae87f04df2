-- One row for each queue and message, until it is acknowledged. A lease changes no indexed column, and the free space lets it stay
-- in its page. Only aftercommit may insert rows, because it orders their positions.
CREATE TABLE aftercommit_queue_messages (
    -- Microseconds since 1970, raised above the queue's other positions.
    position   bigint NOT NULL,
    -- The end of its lease or delay.
    visible_at timestamptz NOT NULL DEFAULT '-infinity',
    token      uuid,
    deliveries integer NOT NULL DEFAULT 0,
    queue      text COLLATE "C" NOT NULL,
    -- Everything but the key and the body, as JSON.
    envelope   text NOT NULL,
    key        bytea,
    body       bytea,
    PRIMARY KEY (queue, position)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 1000);
