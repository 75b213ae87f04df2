//! The SQL for claims and the proof.

use sqlx::SqlStr;

use super::options::SqliteInboxOptions;

pub(super) struct Statements {
    pub(super) claim: SqlStr,
    pub(super) prove: SqlStr,
    pub(super) unclaim: SqlStr,
}

/// Takes the write lock up front: upgrading a read transaction fails without waiting for the busy timeout.
pub(super) const BEGIN: &str = "BEGIN IMMEDIATE";

/// `?2` maps each id to its event type. It ignores only conflicts on this key. `WHERE true` keeps SQLite from parsing `ON CONFLICT` as a
/// join condition.
pub(super) const CLAIM: &str = "INSERT INTO {messages} (consumer_name, message_id, event_type) \
    SELECT ?1, key, value FROM json_each(?2) WHERE true \
    ON CONFLICT (consumer_name, message_id) DO NOTHING RETURNING message_id";

/// Counts the claims. The hooks show whether this is still the transaction that made them.
const PROVE: &str = "SELECT count(*) FROM json_each(?2) AS given CROSS JOIN {messages} AS m \
    ON m.consumer_name = ?1 AND m.message_id = given.value";

const UNCLAIM: &str =
    "DELETE FROM {messages} WHERE consumer_name = ?1 AND message_id IN (SELECT value FROM json_each(?2))";

impl Statements {
    pub(super) fn new(options: &SqliteInboxOptions) -> Self {
        let tables = options.tables();
        Self { claim: tables.sql(CLAIM), prove: tables.sql(PROVE), unclaim: tables.sql(UNCLAIM) }
    }
}
