pub(super) const TABLE: &str = "CREATE TABLE inbox_messages (\
    consumer_name text COLLATE \"C\" NOT NULL CHECK (octet_length(consumer_name) BETWEEN 1 AND 128), \
    message_id text COLLATE \"C\" NOT NULL CHECK (octet_length(message_id) BETWEEN 1 AND 255), \
    processed_at timestamptz NOT NULL DEFAULT now(), \
    PRIMARY KEY (consumer_name, message_id))";

pub(crate) const CLAIM: &str =
    "INSERT INTO inbox_messages (consumer_name, message_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";

/// One statement for any number of ids.
pub(crate) const CLAIMS: &str = "INSERT INTO inbox_messages (consumer_name, message_id) \
    SELECT $1, id FROM unnest($2::text[]) AS given (id) \
    ON CONFLICT (consumer_name, message_id) DO NOTHING RETURNING message_id";

pub(crate) const EFFECT: &str = "INSERT INTO effects (message_id, body) VALUES ($1, $2)";

pub(crate) const MYSQL_EFFECT: &str = "INSERT INTO effects (message_id, body) VALUES (?, ?)";

pub(crate) const EFFECTS: &str =
    "INSERT INTO effects (message_id, body) SELECT * FROM unnest($1::text[], $2::bytea[])";
