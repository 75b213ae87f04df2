//! Inspects, replays and discards dead letters.
//!
//! [`StoredFailures`] has those in the database, together with the messages that wait there, and [`DeadLetters`] those at a broker. Both
//! run a [`Bulk`] operation. The crate `aftercommit-admin` adds the audit log.

pub(crate) mod browsing;
mod bulk;
pub(crate) mod dead_letter;
mod error;
mod filter;
mod inbox;
pub(crate) mod objection;
mod order;
mod pipeline;
pub(crate) mod reader;
mod skipped;
pub(crate) mod stored;
pub(crate) mod summary;
pub(crate) mod taking;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Subscription};

pub use crate::failures::State;
pub(crate) use browsing::{Browsing, Seen};
pub use bulk::{Bulk, IfHandled};
pub use dead_letter::DeadLetter;
pub use error::DeadLetterError;
pub use filter::DeadLetterFilter;
pub(crate) use objection::Objection;
pub(crate) use reader::End;
pub use stored::{FailureEntry, Query, StoredFailures};
pub use summary::Outcome;
pub(crate) use summary::{Incomplete, Summary};
pub(crate) use taking::Taking;

use crate::store::InboxStore;
use inbox::Inbox;
use reader::Reader;

pub(crate) const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);
/// The maximum number of dead letters in a batch.
pub(crate) const MAX_BATCH: usize = 500;
/// No further dead letter is added to a batch of this size.
pub(crate) const BATCH_BYTES: usize = 8 << 20;
/// The source's memory budget. Its half for deliveries exceeds what a scan holds for sorting and republishing.
const MEMORY_BUDGET: usize = 1 << 30;

/// The dead letters of one consumer.
///
/// A dead letter is removed only when it is discarded, or when the broker has confirmed its replay to that consumer.
/// After any error or crash it remains queued. At worst its message is delivered twice under the same id, and the inbox
/// deduplicates it.
///
/// ```no_run
/// # async fn example(
/// #     broker: std::sync::Arc<dyn aftercommit_core::Broker>,
/// #     subscription: aftercommit_core::Subscription,
/// #     store: impl aftercommit_inbox::InboxStore,
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// use aftercommit_core::FailureClass;
/// use aftercommit_inbox::dead_letters::{Bulk, DeadLetterFilter, DeadLetters};
///
/// let dead_letters = DeadLetters::new(broker, subscription).inbox(store);
/// let filter = DeadLetterFilter::new().class(FailureClass::Invariant);
/// let summary = dead_letters.run(&filter, &Bulk::replay(), |_, _, _| {}).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct DeadLetters {
    broker: Arc<dyn Broker>,
    pub(crate) subscription: Subscription,
    inbox: Option<Inbox>,
    retention: Duration,
    idle_timeout: Duration,
    max_skipped: u16,
}

impl std::fmt::Debug for DeadLetters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DeadLetters")
            .field("product", &self.broker.product())
            .field("subscription", &self.subscription)
            .finish_non_exhaustive()
    }
}

impl DeadLetters {
    /// Creates a handle for the dead letters of this subscription's consumer. The subscription's retry policy is
    /// ignored.
    #[must_use]
    pub fn new(broker: Arc<dyn Broker>, subscription: Subscription) -> Self {
        let subscription = subscription.unordered().failures_at_broker();
        let retention = DEFAULT_RETENTION;
        let idle_timeout = Duration::from_secs(1);
        Self { broker, subscription, inbox: None, retention, idle_timeout, max_skipped: u16::MAX }
    }

    /// Sets the consumer's inbox, which is used to detect useless or unsafe replays ([`Objection`]) and to reset the
    /// attempts of replayed messages. Without it, neither happens.
    #[must_use]
    pub fn inbox<S: InboxStore>(mut self, store: S) -> Self {
        self.inbox = Some(Inbox { store: Arc::new(store), consumer: self.subscription.consumer.clone() });
        self
    }

    /// The age from which a dead letter counts as [`Objection::Forgotten`], in case other tools delete inbox records. Default:
    /// 7 days. Records that [retention](crate::retention) has deleted are taken into account at any age.
    #[must_use]
    pub const fn retention(mut self, age: Duration) -> Self {
        self.retention = age;
        self
    }

    /// The idle timeout, after which the broker is asked whether dead letters remain. Default: 1 s. It is three times
    /// as long before the first dead letter.
    ///
    /// While some remain ([`Source::backlog`](aftercommit_core::Source::backlog)), the scan continues, and fails with
    /// [`DeadLetterError::Stalled`] after a minute without a delivery. If the broker cannot report its backlog, this
    /// timeout ends the scan. A scan also waits up to a minute for another reader to finish.
    #[must_use]
    pub const fn idle_timeout(mut self, time: Duration) -> Self {
        self.idle_timeout = time;
        self
    }

    /// The maximum number of skipped dead letters to hold before the scan stops. Default: 65,535. They stay
    /// unacknowledged until the scan is closed. It also limits how many are read ahead to restore their order.
    #[must_use]
    pub const fn max_skipped(mut self, count: u16) -> Self {
        self.max_skipped = count;
        self
    }

    /// Starts a read-only scan, which removes no dead letter.
    ///
    /// # Errors
    /// [`DeadLetterError::Broker`] if the dead letters cannot be opened.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn browse(&self, filter: &DeadLetterFilter) -> Result<Browsing, DeadLetterError> {
        Ok(Browsing { reader: self.open(filter, filter.browsing_window()).await? })
    }

    async fn open(&self, filter: &DeadLetterFilter, window: usize) -> Result<Reader, DeadLetterError> {
        let mut subscription = self.subscription.clone();
        // The same for every scan: a quorum queue puts what one reader releases behind what an earlier one released.
        subscription.prefetch = Some(self.max_skipped.max(1));
        subscription.memory_budget = Some(MEMORY_BUDGET);
        let source = self.broker.dead_letters(&subscription).await?;
        Ok(Reader::new(source, filter.clone(), self.idle_timeout, window))
    }
}
