-- What an instance observes about itself, as JSON. A row counts only while heartbeats renew it.
CREATE TABLE {conditions} (
    consumer_name TEXT NOT NULL COLLATE BINARY,
    source        TEXT NOT NULL COLLATE BINARY,
    instance      TEXT NOT NULL COLLATE BINARY,
    conditions    TEXT NOT NULL,
    seen_at       TEXT NOT NULL,
    PRIMARY KEY (consumer_name, source, instance)
) STRICT, WITHOUT ROWID;
