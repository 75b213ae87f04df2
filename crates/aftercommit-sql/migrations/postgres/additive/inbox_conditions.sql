-- What an instance observes about itself, as JSON. A row counts only while heartbeats renew it.
CREATE TABLE {conditions} (
    consumer_name text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    instance      text COLLATE "C" NOT NULL,
    conditions    text NOT NULL,
    seen_at       timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, source, instance)
);
