//! Retires a consumer or one of its sources, at the broker and in the database.

mod at_broker;
mod plan;
mod selection;

use std::sync::Arc;

use aftercommit_core::{Broker, BrokerError, ConsumerName, StoreError, Subscription};
use aftercommit_inbox::dead_letters::{Bulk, DeadLetterError, Query, State};

use crate::Admin;
use crate::recording::Recording;
use crate::source_records::SourceRecords;
use crate::text::Number as _;

/// What to retire; see [`Admin::retire`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retire {
    /// The consumer's stored name.
    pub consumer: ConsumerName,
    /// One of its queues or topics. Default: all of them.
    pub source: Option<String>,
    /// Confirms the retirement although messages or events [would be lost](RetiredSource::losses). Default: `false`.
    pub discards: bool,
}

impl Retire {
    /// Describes the retirement of a whole consumer that has no messages left.
    #[must_use]
    pub const fn new(consumer: ConsumerName) -> Self {
        Self { consumer, source: None, discards: false }
    }
}

/// What a retirement removes, and what it leaves.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Retirement {
    /// The sources that it removes.
    pub sources: Vec<RetiredSource>,
    /// The consumer's other sources, each with its kind of broker.
    pub remaining: Vec<String>,
    /// The topics that no consumer of this database reads afterwards.
    pub unread_topics: Vec<String>,
}

impl Retirement {
    /// Whether it needs [`Retire::discards`].
    #[must_use]
    pub fn loses_messages(&self) -> bool {
        self.sources.iter().any(|source| !source.losses().is_empty())
    }
}

/// One source of a [`Retirement`]. A count is `None` if the broker does not report it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RetiredSource {
    /// The queue or topic.
    pub source: String,
    /// The other consumers of its queue. If there are any, the broker is left as it is.
    pub shared_with: Vec<String>,
    /// The unhandled messages at the broker.
    pub backlog: Option<u64>,
    /// The retries at the broker.
    pub retries: Option<u64>,
    /// The dead letters at the broker.
    pub dead_letters: Option<u64>,
    /// The retries, dead letters and waiting messages in the database.
    pub stored_messages: u64,
    /// The pending, failed and scheduled events that no other source of the consumer would receive. They stay in the outbox.
    pub unpublished_events: u64,
    /// The events that were published while the source was missing, and that the relays would republish once it is back.
    pub missed_events: u64,
    subscription: Subscription,
    records: SourceRecords,
    /// Whether the consumer has a source of this name on another broker, which keeps what is stored under the name.
    is_name_in_use: bool,
}

impl RetiredSource {
    /// Describes each kind of message that the consumer would never handle, with its number.
    #[must_use]
    pub fn losses(&self) -> Vec<String> {
        let counts = [
            (self.backlog, "unhandled message", " at the broker"),
            (self.retries, "delayed message", " at the broker"),
            (self.dead_letters, "dead letter", " at the broker"),
            (Some(self.stored_messages), "stored message", " in the database"),
            (Some(self.unpublished_events), "unpublished event", " in the outbox"),
            (Some(self.missed_events), "missed event", " that would be republished"),
        ];
        let describe = |(count, noun, place): (Option<u64>, &str, &str)| match count {
            Some(0) => None,
            Some(count) => Some(format!("{}{place}", count.of(noun))),
            None => Some(format!("an unknown number of {noun}s{place}")),
        };
        counts.into_iter().filter_map(describe).collect()
    }
}

/// Why a retirement did not finish. Another call continues it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RetireError {
    /// The database records no such consumer or source. The text names those that it records. Nothing was deleted.
    #[error("{0}")]
    Unknown(String),
    /// The source is in use, is on another broker, or has messages. The text has the reason and the fix. Nothing was deleted.
    #[error("{0}")]
    Refused(String),
    /// An operator has stopped the change.
    #[error("the retirement was stopped before its end")]
    Stopped,
    /// The broker is unavailable or refuses.
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// The database is unavailable or refuses.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Dead letters or stored messages could not be read or discarded.
    #[error(transparent)]
    DeadLetters(#[from] DeadLetterError),
}

impl Admin {
    /// Returns what [`retire`](Self::retire) would remove and lose. It ignores [`Retire::discards`].
    ///
    /// # Errors
    /// [`RetireError`] if the source is unknown, in use or on another broker, or if a server fails.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn plan_retirement(
        &self,
        broker: &Arc<dyn Broker>,
        retire: &Retire,
    ) -> Result<Retirement, RetireError> {
        plan::of(self, broker, retire).await
    }

    /// Removes a consumer or one of its sources, and completes the recording.
    ///
    /// At the broker, it deletes the queue or group with its bindings, retries and dead letters, unless another consumer reads that
    /// queue. In the database, it deletes the source's records, losses and stored messages, and the pause of a consumer that has no
    /// source left. Inbox records stay, so a later consumer of this name handles no message twice.
    ///
    /// ```no_run
    /// # async fn example(admin: aftercommit_admin::Admin, broker: std::sync::Arc<dyn aftercommit_core::Broker>)
    /// # -> Result<(), aftercommit_core::BoxError> {
    /// use aftercommit_admin::{Operation, Operator, Retire};
    ///
    /// let retire = Retire::new(aftercommit_core::ConsumerName::new("billing")?);
    /// let operator = Operator::new("alice", "script");
    /// let recording = admin.record(&operator, &Operation::Retire(&retire), None, Default::default()).await?;
    /// admin.retire(&broker, &retire, recording).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`plan_retirement`](Self::plan_retirement), and [`RetireError::Refused`] if messages would be lost without
    /// [`Retire::discards`].
    ///
    /// # Cancel safety
    /// If cancelled, the source may be partly removed. Another call removes the rest.
    pub async fn retire(
        &self,
        broker: &Arc<dyn Broker>,
        retire: &Retire,
        recording: Recording,
    ) -> Result<Retirement, RetireError> {
        let change = async {
            let retirement = self.plan_retirement(broker, retire).await?;
            if retirement.loses_messages() && !retire.discards {
                let losses = Vec::from_iter(retirement.sources.iter().flat_map(RetiredSource::losses));
                return Err(RetireError::Refused(format!(
                    "it would lose {}; let the consumer handle them, or confirm that with --discard (in Rust, Retire::discards)",
                    losses.join(", ")
                )));
            }
            // The broker is first, because only the records lead another call to it. A relay that notices the missing queue meanwhile
            // would republish only once that is back.
            for source in retirement.sources.iter().filter(|source| source.shared_with.is_empty()) {
                broker.retire(&source.subscription).await?;
            }
            for source in retirement.sources.iter().filter(|source| !source.is_name_in_use) {
                self.discard_stored(&retire.consumer, &source.source, &recording).await?;
            }
            if retirement.remaining.is_empty() {
                self.control.resume(&retire.consumer).await?;
            }
            for source in &retirement.sources {
                self.forget(&source.records).await?;
                recording.add_changed(1);
            }
            Ok(retirement)
        };
        recording.run(change).await
    }

    /// Discards a source's stored messages, which the audit log then lists, and its losses.
    async fn discard_stored(
        &self,
        consumer: &ConsumerName,
        source: &str,
        recording: &Recording,
    ) -> Result<(), RetireError> {
        let bulk = recording.attach(Bulk::discard());
        for state in State::ALL {
            let query = Query::default().consumer(consumer.as_str()).source(source).state(*state);
            let summary = self.failures.run(&query, &bulk, |_, _, _| ()).await.map_err(|it| it.error)?;
            if !summary.complete {
                return Err(RetireError::Stopped);
            }
        }
        let mut losses = self.reports().await?.losses.map_err(plan::unreadable)?;
        losses.retain(|it| it.consumer == consumer.as_str() && it.source == source);
        Ok(self.control.delete_losses(&losses).await?)
    }
}
