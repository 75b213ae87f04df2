-- The state of each mirror, such as the changes that it cannot apply yet.
CREATE TABLE {mirror} (
    consumer_name TEXT NOT NULL COLLATE BINARY,
    source        TEXT NOT NULL COLLATE BINARY,
    name          TEXT NOT NULL COLLATE BINARY,
    value         TEXT NOT NULL,
    updated_at    TEXT NOT NULL,
    PRIMARY KEY (consumer_name, source, name)
) STRICT;
