-- A consumer that an operator has paused.
CREATE TABLE {pauses} (
    consumer_name text COLLATE "C" NOT NULL PRIMARY KEY,
    reason        text NOT NULL,
    paused_at     timestamptz NOT NULL
);
