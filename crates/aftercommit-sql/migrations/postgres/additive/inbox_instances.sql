-- The last heartbeat of each subscription of a running process. It is only shown to operators.
CREATE TABLE {instances} (
    consumer_name text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    instance      text COLLATE "C" NOT NULL,
    state         text NOT NULL,
    lag           bigint,
    last_error    text,
    last_error_at timestamptz,
    started_at    timestamptz NOT NULL,
    seen_at       timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, source, instance)
);
