-- The checks of each required consumer's route. While `missing_at` is set, the events that were published since `verified_at` are
-- still to be published again. `version` counts the checks that found the route missing.
CREATE TABLE {routes} (
    consumer_name text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    verified_at   timestamptz NOT NULL,
    missing_at    timestamptz,
    version       bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (consumer_name, source)
);
