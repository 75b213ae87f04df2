-- When the latest successful handler call of each source began, for the circuit breakers of all instances.
CREATE TABLE {successes} (
    consumer_name TEXT NOT NULL COLLATE BINARY,
    source        TEXT NOT NULL COLLATE BINARY,
    began_at      TEXT NOT NULL,
    PRIMARY KEY (consumer_name, source)
) STRICT, WITHOUT ROWID;
