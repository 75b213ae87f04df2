-- A message can be handled again after its record was archived, so the time is part of the key.
CREATE TABLE {archive} (
    consumer_name text COLLATE "C" NOT NULL,
    message_id    text COLLATE "C" NOT NULL,
    processed_at  timestamptz NOT NULL,
    archived_at   timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (consumer_name, message_id, processed_at)
);
