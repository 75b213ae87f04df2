-- How far each instance knows its source to be consumed. The rows of a source without instances stay until it is forgotten.
CREATE TABLE {sources} (
    consumer_name     text COLLATE "C" NOT NULL,
    broker            text COLLATE "C" NOT NULL,
    source            text COLLATE "C" NOT NULL,
    instance          text COLLATE "C" NOT NULL,
    retention_ms      bigint,
    delivered_through timestamptz,
    consumed_through  timestamptz,
    expires_at        timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, broker, source, instance)
);
