-- The sources whose events have advanced an aggregate's sequence.
CREATE TABLE {aggregates} (
    consumer_name TEXT NOT NULL,
    aggregate_id  TEXT NOT NULL,
    source        TEXT NOT NULL,
    PRIMARY KEY (consumer_name, aggregate_id, source)
) STRICT, WITHOUT ROWID;
