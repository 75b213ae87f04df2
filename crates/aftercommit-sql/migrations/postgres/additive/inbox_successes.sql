-- When the latest successful handler call of each source began, for the circuit breakers of all instances.
CREATE TABLE {successes} (
    consumer_name text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    began_at      timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, source)
);
