//! Events of an aggregate, applied once each and in the order of their numbers.

use aftercommit_core::envelope::{self, header};
use aftercommit_core::{ConsumerName, Failure, HeaderValue, Message};
use async_trait::async_trait;

use crate::handler::call::store_failure;
use crate::handler::{Handled, Handler};
use crate::store::{InboxStore, StoreError};

/// The most bytes an aggregate's id may have.
const MAX_AGGREGATE_ID: usize = 255;

/// A database that keeps the number of the last event that a consumer has applied of each aggregate.
///
/// # What every implementation promises
/// - **With its transaction.** A number advances with the handler's writes or not at all.
/// - **One after the other.** Of two transactions with events of one aggregate the second waits for the end of the first,
///   or is run again.
/// - **Byte by byte.** `A` and `a` are two aggregates.
#[async_trait]
pub trait SequenceStore: InboxStore {
    /// Takes the place of an event in the transaction that is open on this connection, if it is the next one of its
    /// aggregate. With `anywhere`, an aggregate of which nothing is known begins with whatever comes.
    ///
    /// # Errors
    /// [`StoreError`]: the transaction must not be committed.
    ///
    /// # Cancel safety
    /// As any statement of the driver's: roll the transaction back.
    async fn advance(
        &self,
        db: &mut Self::Connection,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError>;

    /// Counts the events of an aggregate up to this one as applied, so that the consumer goes on behind a gap that nobody
    /// will fill. Never goes back; `false` if the consumer has come as far already.
    ///
    /// # Errors
    /// [`StoreError`]: not done, or unknown. Doing it again is right.
    ///
    /// # Cancel safety
    /// A dropped future has done all or nothing.
    async fn skip(&self, consumer: &ConsumerName, aggregate: &str, sequence: i64)
    -> Result<bool, StoreError>;
}

/// What a database says to the number of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advance {
    /// It is the next one, and is applied when the transaction commits.
    Next,
    /// It is not. The last one that was applied had this number; 0 if there was none.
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

/// Wraps a handler, so that it is called once for each event of an aggregate, in the order of their numbers: those that an
/// outbox gives them, or any producer in the header [`SEQUENCE`](header::SEQUENCE), from 1 on and without gaps. `store` is the consumer's own, and `consumer` its subscription's.
///
/// ```text
/// let handler = sequenced(inbox.clone(), &orders.consumer, typed(…));
/// Consumer::new(inbox, handler)
/// ```
///
/// An event that is **ahead** fails transiently, and comes again after the delays of the subscription's retry policy. One that is
/// **behind** is committed and confirmed as [`Handled::Duplicate`] without a call. One **without** an aggregate or a number is
/// handed through.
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
    /// Makes what is ahead a failure of class invariant: a dead letter at once, unless the retry policy has delays for that
    /// class.
    #[must_use]
    pub const fn reject_ahead(mut self) -> Self {
        self.rejects_ahead = true;
        self
    }

    /// Makes an event without an aggregate or a number poison: a dead letter at once.
    #[must_use]
    pub const fn reject_unnumbered(mut self) -> Self {
        self.rejects_unnumbered = true;
        self
    }

    /// Begins each aggregate with whatever event of it comes first, not with number 1: for a new consumer of a stream whose
    /// beginning is gone. What is earlier and comes later is behind, and has no effect.
    #[must_use]
    pub const fn begin_anywhere(mut self) -> Self {
        self.begins_anywhere = true;
        self
    }

    /// The aggregate and the number of an event that has both.
    fn position<'a>(&self, message: &'a Message) -> Result<Option<(&'a str, i64)>, Failure> {
        let number = message.headers.get(header::SEQUENCE).filter(|value| **value != HeaderValue::Null);
        let (Some(aggregate), Some(_)) = (message.aggregate_id.as_deref(), number) else {
            if self.rejects_unnumbered {
                return Err(Failure::poison("the event has no aggregate id or no number in a sequence"));
            }
            return Ok(None);
        };
        if !(1..=MAX_AGGREGATE_ID).contains(&aggregate.len()) || aggregate.contains('\0') {
            let rule = format!("the aggregate id must have 1 to {MAX_AGGREGATE_ID} bytes, none of them NUL");
            return Err(Failure::poison(rule));
        }
        // A text where the product's headers are all texts.
        let number = envelope::text(&message.headers, header::SEQUENCE).and_then(|text| text.parse().ok());
        match number {
            Some(number @ 1..) => Ok(Some((aggregate, number))),
            _ => Err(Failure::poison(format!("the header {} is no number from 1 on", header::SEQUENCE))),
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
                    "passed over an event that is behind"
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
