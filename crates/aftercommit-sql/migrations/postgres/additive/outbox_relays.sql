-- The last heartbeat of each relay, with its conditions as JSON. It is only shown to operators.
CREATE TABLE {relays} (
    instance    text COLLATE "C" NOT NULL,
    conditions  text NOT NULL,
    has_stopped boolean NOT NULL,
    started_at  timestamptz NOT NULL,
    seen_at     timestamptz NOT NULL,
    PRIMARY KEY (instance)
);
