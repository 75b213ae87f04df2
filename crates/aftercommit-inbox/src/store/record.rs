//! What the inbox records about a message, and when another message with its id is a duplicate.

use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::{ConsumerName, MessageId, StoreError};

use super::erased::AnySession;

/// A handled message, as the inbox has it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InboxRecord {
    /// The id, which is unique for a consumer.
    pub id: MessageId,
    /// The event type that the handler saw, in the form in which the failure table has it too.
    pub event_type: Option<String>,
}

impl InboxRecord {
    /// Creates a record. The type is truncated and its control characters are escaped, so that every database can store it.
    #[must_use]
    pub fn new(id: MessageId, event_type: Option<&str>) -> Self {
        Self { id, event_type: event_type.map(stored_type) }
    }

    /// Whether a message with this record's id and that type is its duplicate. A missing type on either side matches any.
    #[must_use]
    pub fn matches(&self, event_type: Option<&str>) -> bool {
        match (&self.event_type, event_type) {
            (Some(recorded), Some(event_type)) => *recorded == stored_type(event_type),
            _ => true,
        }
    }
}

/// A record without a type.
impl From<MessageId> for InboxRecord {
    fn from(id: MessageId) -> Self {
        Self { id, event_type: None }
    }
}

/// Databases store the result, so it must not change. Applying it twice changes nothing.
pub(crate) fn stored_type(event_type: &str) -> String {
    readable(event_type, MAX_FIELD)
}

/// Returns the records of those ids that have one, once they are durable.
pub(crate) async fn durable_records(
    session: &mut dyn AnySession,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<InboxRecord>, StoreError> {
    let found = session.has_records(consumer, ids).await?;
    let recorded: Vec<&MessageId> =
        ids.iter().zip(found).filter_map(|(&id, is_found)| is_found.then_some(id)).collect();
    if recorded.is_empty() {
        return Ok(Vec::new());
    }
    session.read_records(consumer, &recorded).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_different_types_do_not_match() {
        let id = MessageId::new("1").unwrap();
        let created = InboxRecord::new(id.clone(), Some("created\0"));
        assert!(created.matches(Some("created\0")));
        assert!(created.matches(created.event_type.as_deref()));
        assert!(created.matches(None));
        assert!(!created.matches(Some("Created\0")));
        assert!(InboxRecord::from(id).matches(Some("cancelled")));
    }
}
