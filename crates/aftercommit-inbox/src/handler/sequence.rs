//! Applies each aggregate's events once, in sequence order.

mod store;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::envelope::{self, header};
use aftercommit_core::{ConsumerName, Failure, HeaderValue, Message, RouteSummary};
use async_trait::async_trait;
use sha2::{Digest as _, Sha256};

pub use self::store::{Advance, SequenceStore};
use crate::early::event::Early;
use crate::failures::Gap;
use crate::handler::call::store_failure;
use crate::handler::{Handled, Handler};
use crate::store::InboxStore;

/// The maximum length of an aggregate id, in bytes.
const MAX_AGGREGATE_ID: usize = 255;

tokio::task_local! {
    pub(crate) static SOURCE: CurrentSource;
}

/// The source of the lane that calls a handler. A message's origin does not tell: it may be an exchange or a retry tier.
#[derive(Clone, Default)]
pub(crate) struct CurrentSource {
    pub(crate) name: Arc<str>,
    /// Whether the consumer reads another source in this process.
    pub(crate) shares_inbox: bool,
}

/// A handler that sees the events of an aggregate in sequence; see [`sequenced`].
#[derive(Clone)]
pub struct Sequenced<Q, H> {
    store: Arc<Q>,
    consumer: ConsumerName,
    handler: H,
    rejects_ahead: bool,
    rejects_unnumbered: bool,
    begins_anywhere: bool,
    skips_behind: bool,
    namespace: fn(&str, &Message) -> Option<String>,
    gap_timeout: Option<Duration>,
}

/// Wraps a handler so that it is called once for each event of an aggregate, in sequence order.
///
/// Sequence numbers start at 1 and have no gaps. A producer passes them to `Event::in_sequence`, or sets the
/// [`SEQUENCE`](header::SEQUENCE) header. `store` and `consumer` must be the consumer's own store and name.
///
/// - An event that is **ahead** waits without blocking its key, and runs when its predecessor has. It spends attempts only
///   after the [`gap_timeout`](Sequenced::gap_timeout).
/// - An event that is **behind**, and whose id is not in the inbox, fails with class invariant: it may be another event than the
///   one that had its number. See [`skip_behind`](Sequenced::skip_behind) and [`namespace`](Sequenced::namespace).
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
        store: Arc::new(store),
        consumer: consumer.clone(),
        handler,
        rejects_ahead: false,
        rejects_unnumbered: false,
        begins_anywhere: false,
        skips_behind: false,
        namespace: |_, _| None,
        gap_timeout: None,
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

    /// Acknowledges an event that is behind as [`Handled::Duplicate`], for a producer that resends events under new ids.
    ///
    /// **A different event with an old number is then lost.** It still fails if another source has advanced its aggregate id; see
    /// [`per_source`](Self::per_source).
    #[must_use]
    pub const fn skip_behind(mut self) -> Self {
        self.skips_behind = true;
        self
    }

    /// Starts each aggregate at the first event received instead of at 1, for a new consumer of a stream whose
    /// beginning is gone. Earlier events that arrive later are behind, so it includes [`skip_behind`](Self::skip_behind).
    #[must_use]
    pub const fn begin_anywhere(mut self) -> Self {
        self.begins_anywhere = true;
        self.skip_behind()
    }

    /// How long an aggregate may make no progress before its early events spend attempts. Default: the sum of the retry delays,
    /// so that they outlast a failing predecessor, and at least 10 s.
    #[must_use]
    pub const fn gap_timeout(mut self, timeout: Duration) -> Self {
        self.gap_timeout = Some(timeout);
        self
    }

    /// Keeps the aggregates of different sources apart, such as order 7 and customer 7, by using the source as their
    /// [`namespace`](Self::namespace).
    #[must_use]
    pub fn per_source(self) -> Self {
        self.namespace(|source, _| Some(source.to_owned()))
    }

    /// Numbers aggregates separately in each namespace, which a function derives from the source's name and the message.
    ///
    /// An aggregate is stored as `namespace/id`, or as its plain id for `None`. So return `None` for the aggregates that a consumer
    /// already has: under a new name they would start again at 1. After a [move](crate::deployment::BrokerMove), the function still gets
    /// the old queue's name.
    #[must_use]
    pub fn namespace(mut self, namespace: fn(&str, &Message) -> Option<String>) -> Self {
        self.namespace = namespace;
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
}

impl<Q: SequenceStore, H> Sequenced<Q, H> {
    fn ahead(&self, gap: Gap) -> Failure {
        if self.rejects_ahead {
            return Failure::invariant(gap.to_string());
        }
        let store = Arc::clone(&self.store);
        let consumer = self.consumer.clone();
        Failure::transient(gap.to_string()).with_source(Early {
            gap,
            timeout: self.gap_timeout,
            last_applied: Arc::new(move |aggregates| {
                let store = Arc::clone(&store);
                let consumer = consumer.clone();
                Box::pin(async move { store.last_applied(&consumer, &aggregates).await })
            }),
        })
    }
}

/// Databases store the result, so it must not change.
fn namespaced(namespace: &str, aggregate: &str) -> String {
    let name = format!("{namespace}/{aggregate}");
    if name.len() <= MAX_AGGREGATE_ID && !name.contains('\0') {
        return name;
    }
    format!("sha256:{}", hex::encode(Sha256::digest(name)))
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

    fn circuit_breaker_ignores(&self, message: &Message) -> bool {
        self.handler.circuit_breaker_ignores(message)
    }

    fn routes(&self) -> Option<Vec<RouteSummary>> {
        self.handler.routes()
    }

    fn check_routes(&self) -> Result<(), aftercommit_core::ConfigError> {
        self.handler.check_routes()
    }

    fn has_route(&self, event_type: Option<&str>, version: Option<&str>) -> bool {
        self.handler.has_route(event_type, version)
    }

    async fn handle(&self, db: &mut S::Connection, message: &Message) -> Result<Handled, Failure> {
        let Some((aggregate, sequence)) = self.position(message)? else {
            return self.handler.handle(db, message).await;
        };
        let source = SOURCE.try_with(CurrentSource::clone).unwrap_or_default();
        let namespaced =
            (self.namespace)(&source.name, message).map(|namespace| namespaced(&namespace, aggregate));
        let aggregate = namespaced.as_deref().unwrap_or(aggregate);
        let advance = self.store.advance_from(
            db,
            &self.consumer,
            &source.name,
            aggregate,
            sequence,
            self.begins_anywhere,
        );
        let Advance::After(last) = advance.await.map_err(store_failure)? else {
            return self.handler.handle(db, message).await;
        };
        if sequence > last {
            return Err(self.ahead(Gap { aggregate: aggregate.to_owned(), sequence, last_applied: last }));
        }
        let sources = self.store.sources_of(db, &self.consumer, aggregate).await.map_err(store_failure)?;
        let advanced_by = match sources.iter().find(|other| ***other != *source.name) {
            Some(other) => format!("the source {other:?} has"),
            None if sources.is_empty() && source.shares_inbox && namespaced.is_none() => {
                "another source may have".to_owned()
            }
            None if !self.skips_behind => {
                return Err(Failure::invariant(format!(
                    "event {sequence} of {aggregate:?} is behind event {last}, but the inbox does not have its id; if different \
                     aggregates share that id, use Sequenced::namespace and replay the event; if it is a copy of an applied event, \
                     discard it, and use Sequenced::skip_behind if the producer resends events under new ids"
                )));
            }
            None => {
                tracing::warn!(
                    consumer = %self.consumer, aggregate, sequence, last,
                    "skipped an event that is behind its aggregate's sequence; if different aggregates share this id, use Sequenced::namespace"
                );
                return Ok(Handled::Duplicate);
            }
        };
        Err(Failure::invariant(format!(
            "event {sequence} of {aggregate:?} is behind event {last}, but {advanced_by} advanced that aggregate id; \
             if these are different aggregates, use Sequenced::namespace and replay the event, otherwise discard it"
        )))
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
            .field("skips_behind", &self.skips_behind)
            .field("gap_timeout", &self.gap_timeout)
            .finish_non_exhaustive()
    }
}
