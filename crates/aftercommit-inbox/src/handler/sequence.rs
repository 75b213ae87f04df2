//! Applies each aggregate's events once, in sequence order.

use aftercommit_core::envelope::{self, header};
use aftercommit_core::{ConsumerName, Failure, HeaderValue, Message};
use async_trait::async_trait;

use crate::handler::call::store_failure;
use crate::handler::{Handled, Handler};
use crate::store::{InboxStore, StoreError};

/// The maximum length of an aggregate id, in bytes.
const MAX_AGGREGATE_ID: usize = 255;

/// A database that stores, per consumer and aggregate, the sequence number of the last applied event.
///
/// # What every implementation guarantees
/// - **Atomicity.** The number advances in the same transaction as the handler's writes.
/// - **Serialisation.** Of two transactions on one aggregate, the second waits for the first or is retried.
/// - **Bytewise ids.** `A` and `a` are different aggregates.
#[async_trait]
pub trait SequenceStore: InboxStore {
    /// Advances the aggregate to `sequence` in the open transaction, if that is its next number. With `anywhere`, an
    /// unknown aggregate may start at any number.
    ///
    /// # Errors
    /// [`StoreError`]: the transaction must not be committed.
    ///
    /// # Cancel safety
    /// As any statement of the driver: roll the transaction back.
    async fn advance(
        &self,
        db: &mut Self::Connection,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError>;

    /// Marks an aggregate's events up to `sequence` as applied, so that the consumer continues after a permanent gap.
    /// Never moves backwards; returns `false` if the consumer has already reached that number.
    ///
    /// # Errors
    /// [`StoreError`]: the update may or may not have happened. It is safe to retry.
    ///
    /// # Cancel safety
    /// The update is atomic.
    async fn skip(&self, consumer: &ConsumerName, aggregate: &str, sequence: i64)
    -> Result<bool, StoreError>;
}

/// The result of [`SequenceStore::advance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advance {
    /// The event is the next one, and counts as applied when the transaction commits.
    Next,
    /// The event is not the next one. Holds the number of the last applied event, or 0 if there is none.
    After(i64),
}

/// A handler that sees the events of an aggregate in sequence; see [`sequenced`].
#[derive(Clone)]
pub struct Sequenced<Q, H> {
    store: Q,
    consumer: ConsumerName,
    handler: H,
    rejects_ahead: bool,
    rejects_unnumbered: bool,
    begins_anywhere: bool,
}

/// Wraps a handler so that it is called once for each event of an aggregate, in sequence order.
///
/// Sequence numbers start at 1 and have no gaps. The outbox assigns them, or any producer sets the
/// [`SEQUENCE`](header::SEQUENCE) header. `store` and `consumer` must be the consumer's own store and name.
///
/// - An event that is **ahead** fails transiently, and is retried under the subscription's retry policy.
/// - An event that is **behind** is committed and acknowledged as [`Handled::Duplicate`] without a handler call.
/// - An event **without** an aggregate id or a sequence number is passed to the handler.
///
/// ```
/// # use aftercommit_inbox::{Consumer, Handler, SequenceStore, sequenced};
/// # fn example<S: SequenceStore + Clone>(inbox: S, orders: aftercommit_core::Subscription, handler: impl Handler<S>) -> Consumer<S> {
/// Consumer::new(inbox.clone(), sequenced(inbox, &orders.consumer, handler))
/// # }
/// ```
pub fn sequenced<Q: SequenceStore, H>(store: Q, consumer: &ConsumerName, handler: H) -> Sequenced<Q, H> {
    Sequenced {
        store,
        consumer: consumer.clone(),
        handler,
        rejects_ahead: false,
        rejects_unnumbered: false,
        begins_anywhere: false,
    }
}

impl<Q, H> Sequenced<Q, H> {
    /// Fails an event that is ahead with class invariant. It is dead-lettered at once, unless the retry policy has
    /// delays for that class.
    #[must_use]
    pub const fn reject_ahead(mut self) -> Self {
        self.rejects_ahead = true;
        self
    }

    /// Treats an event without an aggregate id or a sequence number as poison.
    #[must_use]
    pub const fn reject_unnumbered(mut self) -> Self {
        self.rejects_unnumbered = true;
        self
    }

    /// Starts each aggregate at the first event received instead of at 1, for a new consumer of a stream whose
    /// beginning is gone. Earlier events that arrive later are behind, and are skipped.
    #[must_use]
    pub const fn begin_anywhere(mut self) -> Self {
        self.begins_anywhere = true;
        self
    }

    /// Returns the event's aggregate id and sequence number, if it has both.
    fn position<'a>(&self, message: &'a Message) -> Result<Option<(&'a str, i64)>, Failure> {
        let number = message.headers.get(header::SEQUENCE).filter(|value| **value != HeaderValue::Null);
        let (Some(aggregate), Some(_)) = (message.aggregate_id.as_deref(), number) else {
            if self.rejects_unnumbered {
                return Err(Failure::poison("the event has no aggregate id or no sequence number"));
            }
            return Ok(None);
        };
        if !(1..=MAX_AGGREGATE_ID).contains(&aggregate.len()) || aggregate.contains('\0') {
            let rule = format!("the aggregate id must have 1 to {MAX_AGGREGATE_ID} bytes, none of them NUL");
            return Err(Failure::poison(rule));
        }
        // Parsed from text, because some brokers have only text headers.
        let number = envelope::text(&message.headers, header::SEQUENCE).and_then(|text| text.parse().ok());
        match number {
            Some(number @ 1..) => Ok(Some((aggregate, number))),
            _ => Err(Failure::poison(format!("the header {} is not a positive integer", header::SEQUENCE))),
        }
    }

    fn ahead(&self, aggregate: &str, sequence: i64, last: i64) -> Failure {
        let reason = format!(
            "event {sequence} of {aggregate:?} is ahead: event {} is missing",
            last.saturating_add(1)
        );
        if self.rejects_ahead { Failure::invariant(reason) } else { Failure::transient(reason) }
    }
}

#[async_trait]
impl<S, Q, H> Handler<S> for Sequenced<Q, H>
where
    S: InboxStore,
    Q: SequenceStore + InboxStore<Connection = S::Connection>,
    H: Handler<S>,
{
    fn decode(&self, message: &Message) -> Result<(), Failure> {
        self.position(message)?;
        self.handler.decode(message)
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let Some((aggregate, sequence)) = self.position(message)? else {
            return self.handler.handle(db, message).await;
        };
        let advance = self.store.advance(db, &self.consumer, aggregate, sequence, self.begins_anywhere);
        match advance.await.map_err(store_failure)? {
            Advance::Next => self.handler.handle(db, message).await,
            Advance::After(last) if sequence <= last => {
                tracing::info!(
                    consumer = %self.consumer, aggregate, sequence, last,
                    "skipped an event that is behind its aggregate's sequence"
                );
                Ok(Handled::Duplicate)
            }
            Advance::After(last) => Err(self.ahead(aggregate, sequence, last)),
        }
    }
}

impl<Q, H: std::fmt::Debug> std::fmt::Debug for Sequenced<Q, H> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sequenced")
            .field("consumer", &self.consumer)
            .field("handler", &self.handler)
            .field("rejects_ahead", &self.rejects_ahead)
            .field("rejects_unnumbered", &self.rejects_unnumbered)
            .field("begins_anywhere", &self.begins_anywhere)
            .finish_non_exhaustive()
    }
}
