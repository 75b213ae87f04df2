//! Reads the failure table independently of the stores. MySQL needs its own form of the last two statements.

use aftercommit_core::driver::Diagnostics;
use aftercommit_core::driver::message::json;
use aftercommit_core::{BoxError, ConsumerName, FailureClass, Message};
use time::OffsetDateTime;

pub(super) const WAITING: &str = "SELECT (SELECT count(*) FROM inbox_failures WHERE state <> 'dead') + count(*) \
    FROM inbox_failure_keys \
    WHERE owner IS NOT NULL AND key_id NOT IN (SELECT key_id FROM inbox_failures WHERE state <> 'dead')";

pub(super) const END_DELAYS: &str = "UPDATE inbox_failures SET due_at = stored_at; \
    UPDATE inbox_failure_keys SET due_at = '2000-01-01T00:00:00.000Z' WHERE owner IS NULL";

pub(super) const DEAD_LETTERS: &str = "SELECT envelope, message_key, body, consumer_name, message_id, failure_class, \
    last_error, attempts, first_failed_at, last_failed_at FROM inbox_failures WHERE state = 'dead' ORDER BY id";

type Bytes = Option<Vec<u8>>;
type Row =
    (String, Bytes, Bytes, String, Option<String>, String, String, i64, OffsetDateTime, OffsetDateTime);

/// Converts a row of [`DEAD_LETTERS`].
pub(super) fn dead_letter(row: Row) -> Result<Message, BoxError> {
    let (envelope, key, body, consumer, id, class, error, attempts, first, last) = row;
    let mut message = json::decode(&envelope).ok_or("invalid envelope")?;
    (message.key, message.body) = (key.map(Into::into), body.map(Into::into));
    let classes =
        [FailureClass::Transient, FailureClass::Poison, FailureClass::Invariant, FailureClass::Crash];
    let class = classes.into_iter().find(|known| known.as_str() == class).ok_or("invalid failure class")?;
    let mut diagnostics = Diagnostics::new(ConsumerName::new(consumer)?, class, error);
    (diagnostics.message_id, diagnostics.attempts) = (id, attempts.try_into()?);
    (diagnostics.first_failed_at, diagnostics.last_failed_at) = (Some(first), Some(last));
    Ok(diagnostics.mark(&message))
}
