-- What the instances of a subscription did in one minute. It is only shown to operators.
CREATE TABLE {activity} (
    consumer_name   TEXT NOT NULL COLLATE BINARY,
    source          TEXT NOT NULL COLLATE BINARY,
    -- Minutes since 1970.
    minute          INTEGER NOT NULL,
    failure_storage TEXT NOT NULL,
    handled         INTEGER NOT NULL,
    retried         INTEGER NOT NULL,
    dead_lettered   INTEGER NOT NULL,
    PRIMARY KEY (consumer_name, source, minute)
) STRICT, WITHOUT ROWID;
