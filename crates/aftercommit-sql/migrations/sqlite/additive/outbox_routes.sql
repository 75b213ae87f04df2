-- The checks of each required consumer's route. While `missing_at` is set, the events that were published since `verified_at` are
-- still to be published again. `version` counts the checks that found the route missing.
CREATE TABLE {routes} (
    consumer_name TEXT NOT NULL COLLATE BINARY,
    source        TEXT NOT NULL COLLATE BINARY,
    verified_at   TEXT NOT NULL,
    missing_at    TEXT,
    version       INTEGER NOT NULL DEFAULT 0,
    PRIMARY KEY (consumer_name, source)
) STRICT, WITHOUT ROWID;
