-- A message that was leased. The row is deleted when the first attempt completes, and otherwise with the inbox record.
CREATE TABLE {leases} (
    consumer_name text COLLATE "C" NOT NULL CHECK (octet_length(consumer_name) BETWEEN 1 AND 128),
    message_id    text COLLATE "C" NOT NULL CHECK (octet_length(message_id) BETWEEN 1 AND 255),
    attempts      integer NOT NULL DEFAULT 1,
    token         text COLLATE "C",
    taken_from    text COLLATE "C",
    acquired_at   timestamptz NOT NULL DEFAULT now(),
    expires_at    timestamptz NOT NULL,
    PRIMARY KEY (consumer_name, message_id)
);
