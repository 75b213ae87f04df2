//! A consumer's dead letters, as an operator sees them: looked at, sent to their consumer again, or thrown away.

mod browsing;
mod error;
mod filter;
mod inbox;
mod letter;
mod objection;
mod reader;
mod skipped;
mod taking;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Broker, Subscription};

pub use browsing::{Browsing, Seen};
pub use error::LettersError;
pub use filter::Filter;
pub use letter::Letter;
pub use objection::Objection;
pub use reader::End;
pub use taking::{Replayed, Taken, Taking};

use crate::store::InboxStore;
use inbox::{AnyInbox, StoreInbox};
use reader::Reader;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The dead letters of one consumer.
///
/// A letter leaves them in two ways: its message was sent to that consumer again and the broker has confirmed that, or somebody
/// discards it. Everything else, a crash at any moment included, leaves it where it is; at worst its message comes twice,
/// under the same id, and the inbox knows it.
///
/// ```no_run
/// # async fn example(
/// #     broker: std::sync::Arc<dyn aftercommit_core::Broker>,
/// #     subscription: aftercommit_core::Subscription,
/// #     store: impl aftercommit_inbox::InboxStore,
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// use aftercommit_core::FailureClass;
/// use aftercommit_inbox::letters::{DeadLetters, Filter};
///
/// let letters = DeadLetters::new(broker, subscription).inbox(store);
/// let mut taking = letters.take(&Filter::new().class(FailureClass::Invariant)).await?;
/// while let Some(letter) = taking.next().await? {
///     letter.replay().await?;
/// }
/// taking.close().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct DeadLetters {
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    inbox: Option<Arc<dyn AnyInbox>>,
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
    /// The dead letters of this subscription's consumer. Nothing else of the subscription matters, so its retry policy may be
    /// any.
    #[must_use]
    pub fn new(broker: Arc<dyn Broker>, subscription: Subscription) -> Self {
        let (retention, idle_timeout) = (7 * DAY, Duration::from_secs(1));
        Self { broker, subscription, inbox: None, retention, idle_timeout, max_skipped: 2000 }
    }

    /// The consumer's inbox. It says of which messages a replay would be in vain, or dangerous ([`Objection`]), and forgets the
    /// attempts of those that are replayed. Without it nothing is known of them.
    #[must_use]
    pub fn inbox<S: InboxStore>(mut self, store: S) -> Self {
        self.inbox = Some(Arc::new(StoreInbox::new(store, self.subscription.consumer.clone())));
        self
    }

    /// The age from which a dead letter counts as [`Objection::Forgotten`], in case other tools delete inbox records. Default:
    /// 7 days. Records that [retention](crate::retention) has deleted are taken into account at any age.
    #[must_use]
    pub const fn retention(mut self, age: Duration) -> Self {
        self.retention = age;
        self
    }

    /// How long nothing may come before the broker is asked whether letters remain; for the first one three times as long.
    /// Default: 1 s.
    ///
    /// While some remain ([`Source::backlog`](aftercommit_core::Source::backlog)), the reading continues, and fails with
    /// [`LettersError::Stalled`] after a minute without a delivery. Where the broker cannot tell, this timeout ends the reading.
    /// Dead letters that another reader holds at the same time are not delivered.
    #[must_use]
    pub const fn silence(mut self, time: Duration) -> Self {
        self.idle_timeout = time;
        self
    }

    /// How many letters may be looked at and left where they are before the reading ends. Default: 2,000. All of them are in
    /// the client's hands meanwhile, and as many may be in its memory.
    #[must_use]
    pub const fn look_at(mut self, letters: u16) -> Self {
        self.max_skipped = letters;
        self
    }

    /// Looks at letters; none of them leaves.
    ///
    /// # Errors
    /// [`LettersError::Broker`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn browse(&self, filter: &Filter) -> Result<Browsing, LettersError> {
        Ok(Browsing::new(self.open(filter).await?))
    }

    /// Looks at letters with the right to replay or discard each.
    ///
    /// # Errors
    /// [`LettersError::Broker`], [`LettersError::Store`].
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn take(&self, filter: &Filter) -> Result<Taking, LettersError> {
        if let Some(inbox) = &self.inbox {
            inbox.check().await?;
        }
        let publisher = self.broker.publisher().await?;
        Ok(Taking::new(self.clone(), publisher, self.open(filter).await?))
    }

    async fn open(&self, filter: &Filter) -> Result<Reader, LettersError> {
        let mut subscription = self.subscription.clone();
        subscription.prefetch = Some(filter.prefetch(self.max_skipped));
        let source = self.broker.dead_letters(&subscription).await?;
        Ok(Reader::new(source, filter.clone(), self.idle_timeout))
    }
}
