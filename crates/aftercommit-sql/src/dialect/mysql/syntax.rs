//! MySQL's [`Dialect`], and the fragments of SQL that several modules use.

use aftercommit_core::{ConsumerName, MessageId};

use crate::clock::Clock;
use crate::syntax::{Dialect, list};

pub(super) const DIALECT: Dialect = Dialect {
    clock: Clock::MYSQL,
    text,
    any_of: None,
    for_update: "FOR UPDATE",
    for_update_skip_locked: "FOR UPDATE SKIP LOCKED",
    is_mysql: true,
};

pub(super) const NOW: &str = Clock::MYSQL.now;

/// Stands where there may be no statement, because MySQL refuses an empty one.
pub(super) const NO_OP: &str = "DO 0";

/// A literal with the same bytes in every `sql_mode` and character set.
pub(super) fn text(text: &str) -> String {
    format!("x'{}'", hex::encode(text))
}

/// The condition on the key of the inbox, the attempts and the leases.
pub(super) fn of_messages(consumer: &ConsumerName, ids: &[&MessageId]) -> String {
    let ids = list(ids.iter().map(|id| text(id.as_str())));
    format!("consumer_name = {} AND message_id IN ({ids})", text(consumer.as_str()))
}

/// Deletes these messages' rows from one of those tables. Further conditions may follow, each after AND.
pub(super) fn delete_messages<'a>(
    table: &str,
    consumer: &ConsumerName,
    ids: impl IntoIterator<Item = &'a str>,
) -> String {
    let delete = DIALECT.delete(table, "PRIMARY", "message_id", ids.into_iter().map(text));
    format!("{delete} AND consumer_name = {}", text(consumer.as_str()))
}
