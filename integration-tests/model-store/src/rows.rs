//! The rows of the tables. The SQL migrations document their columns.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{ConsumerName, FailureClass, MessageId};
use aftercommit_inbox::dead_letters::State;
use aftercommit_inbox::driver::dead_letters::HistoryItem;
use aftercommit_inbox::driver::failures::{KeyId, Scope, Trigger};
use aftercommit_inbox::driver::lease::UNVERIFIED;
use aftercommit_inbox::driver::store::InboxRecord;
use bytes::Bytes;
use time::OffsetDateTime;

pub(crate) type MessageKey = (ConsumerName, MessageId);

pub(crate) fn message_keys(consumer: &ConsumerName, ids: &[&MessageId]) -> Vec<MessageKey> {
    ids.iter().map(|&id| (consumer.clone(), id.clone())).collect()
}

#[derive(Clone)]
pub(crate) struct RecordRow {
    pub(crate) processed_at: OffsetDateTime,
    pub(crate) record: InboxRecord,
}

#[derive(Clone, Default)]
pub(crate) struct AttemptRow {
    pub(crate) failures: u32,
    pub(crate) starts: u32,
    pub(crate) first_failed_at: Option<OffsetDateTime>,
    pub(crate) last_failed_at: Option<OffsetDateTime>,
    pub(crate) last_error: Option<String>,
}

#[derive(Clone)]
pub(crate) struct LeaseRow {
    pub(crate) attempts: u32,
    pub(crate) token: Option<String>,
    pub(crate) taken_from: Option<String>,
    pub(crate) is_prepared: bool,
    pub(crate) acquired_at: OffsetDateTime,
    pub(crate) expires_at: OffsetDateTime,
}

impl LeaseRow {
    pub(crate) fn is_live(&self, now: OffsetDateTime) -> bool {
        self.token.is_some() && self.expires_at > now
    }

    pub(crate) fn is_unverified(&self) -> bool {
        self.token.as_ref().is_some_and(|token| token.ends_with(UNVERIFIED))
    }
}

#[derive(Clone)]
pub(crate) struct FailureRow {
    pub(crate) id: i64,
    pub(crate) fingerprint: String,
    pub(crate) consumer: ConsumerName,
    pub(crate) source: String,
    pub(crate) message_id: Option<MessageId>,
    pub(crate) event_type: Option<String>,
    pub(crate) key_id: KeyId,
    pub(crate) state: State,
    pub(crate) stored_at: OffsetDateTime,
    pub(crate) due_at: OffsetDateTime,
    pub(crate) sequence: i64,
    pub(crate) last_applied: Option<i64>,
    pub(crate) trigger: Option<Trigger>,
    pub(crate) blocks_key: bool,
    pub(crate) size: usize,
    pub(crate) attempts: u32,
    pub(crate) first_failed_at: Option<OffsetDateTime>,
    pub(crate) last_failed_at: Option<OffsetDateTime>,
    pub(crate) class: Option<FailureClass>,
    pub(crate) last_error: Option<String>,
    pub(crate) history: Vec<HistoryItem>,
    /// The indexes of the attempts in the history whose instance recorded successors.
    pub(crate) tracked: Vec<usize>,
    pub(crate) ordering_key: Option<Bytes>,
    pub(crate) envelope: Arc<str>,
    pub(crate) body: Option<Bytes>,
}

impl FailureRow {
    pub(crate) fn is_waiting(&self) -> bool {
        self.state != State::Dead
    }

    pub(crate) fn message_key(&self) -> Option<MessageKey> {
        Some((self.consumer.clone(), self.message_id.clone()?))
    }

    /// Empty for a message without an id.
    pub(crate) fn message_id_text(&self) -> String {
        self.message_id.as_ref().map(MessageId::to_string).unwrap_or_default()
    }

    /// The time by which lists are sorted.
    pub(crate) fn listed_at(&self) -> OffsetDateTime {
        self.last_failed_at.unwrap_or(self.stored_at)
    }
}

#[derive(Clone)]
pub(crate) struct KeyRow {
    pub(crate) consumer: ConsumerName,
    pub(crate) source: String,
    pub(crate) due_at: OffsetDateTime,
    pub(crate) first_id: i64,
    pub(crate) partition: i64,
    pub(crate) owner: Option<String>,
    pub(crate) aggregate: Option<String>,
    pub(crate) next_sequence: Option<i64>,
}

impl KeyRow {
    pub(crate) fn new(consumer: &ConsumerName, source: &str, due_at: OffsetDateTime) -> Self {
        let (consumer, source) = (consumer.clone(), source.to_owned());
        Self {
            consumer,
            source,
            due_at,
            first_id: 0,
            partition: 0,
            owner: None,
            aggregate: None,
            next_sequence: None,
        }
    }

    pub(crate) fn is_in(&self, scope: &Scope) -> bool {
        self.consumer == scope.consumer && self.source == scope.source
    }
}

#[derive(Clone, Default)]
pub(crate) struct RetentionRow {
    pub(crate) retention: Option<Duration>,
    pub(crate) archives: bool,
    pub(crate) caught_up_at: Option<OffsetDateTime>,
    pub(crate) prune_started_at: Option<OffsetDateTime>,
    pub(crate) pruned_through: Option<OffsetDateTime>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SourceKey {
    pub(crate) consumer: ConsumerName,
    pub(crate) source: String,
    pub(crate) broker: String,
}

#[derive(Clone)]
pub(crate) struct SourceRow {
    pub(crate) retention: Option<Duration>,
    pub(crate) delivered_through: Option<OffsetDateTime>,
    pub(crate) consumed_through: Option<OffsetDateTime>,
    pub(crate) expires_at: OffsetDateTime,
}
