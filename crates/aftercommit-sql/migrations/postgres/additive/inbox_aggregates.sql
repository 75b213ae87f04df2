-- The sources whose events have advanced an aggregate's sequence.
CREATE TABLE {aggregates} (
    consumer_name text COLLATE "C" NOT NULL,
    aggregate_id  text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    PRIMARY KEY (consumer_name, aggregate_id, source)
);
