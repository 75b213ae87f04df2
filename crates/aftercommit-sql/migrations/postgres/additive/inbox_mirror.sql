-- The state of each mirror, such as the changes that it cannot apply yet.
CREATE TABLE {mirror} (
    consumer_name text COLLATE "C" NOT NULL,
    source        text COLLATE "C" NOT NULL,
    name          text COLLATE "C" NOT NULL,
    value         text NOT NULL,
    updated_at    timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, source, name)
);
