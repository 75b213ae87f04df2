-- Offsets that the broker deleted unread, up to and excluding `end_offset`. A row stays until an operator acknowledges it.
CREATE TABLE {losses} (
    consumer_name  text COLLATE "C" NOT NULL,
    source         text COLLATE "C" NOT NULL,
    partition_name text COLLATE "C" NOT NULL,
    first_offset   bigint NOT NULL,
    end_offset     bigint NOT NULL,
    detected_at    timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, source, partition_name, first_offset)
);
