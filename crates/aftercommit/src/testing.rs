//! Runs an application's [`Service`] in a test, on its real database and without a broker.
//!
//! ```no_run
//! # use aftercommit::testing::TestError;
//! # #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! # struct OrderPlaced { id: i64 }
//! # impl aftercommit::core::EventType for OrderPlaced { const TOPIC: &str = "orders"; const TYPE: &str = "order.placed"; }
//! # type OrderShipped = OrderPlaced;
//! use aftercommit::testing::{Outcome, TestService};
//!
//! # #[cfg(feature = "sqlx-sqlite")]
//! # async fn example(service: aftercommit::Service<aftercommit::sql::SqliteInbox>) -> Result<(), TestError> {
//! let test = TestService::start(service).await?;
//! assert_eq!(test.deliver_to("shipping", &OrderPlaced { id: 7 }).await?, Outcome::Applied);
//! assert_eq!(test.appended::<OrderShipped>().await?, [OrderShipped { id: 7 }]);
//! # Ok(()) }
//! ```

mod broker;
mod deliverable;
mod error;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit_core::{Broker as _, Destination, EventType, Message};
use aftercommit_inbox::dead_letters::{Bulk, Query, State, StoredFailures};
use aftercommit_inbox::driver::failures::Scope;
use aftercommit_inbox::driver::test_mode;
#[doc(inline)]
pub use aftercommit_inbox::driver::test_mode::Outcome;
use aftercommit_inbox::{InboxStore, json};
use aftercommit_outbox::admin::{OutboxEntry, OutboxFilter, Status};
use aftercommit_outbox::driver::{HasOutbox, recurring};
use aftercommit_outbox::{OutboxAdmin, OutboxStore as _, Recurring, RelayError};
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::broker::{Queue, TestBroker};
pub use self::deliverable::Deliverable;
pub use self::error::TestError;
use crate::service::{BrokerSource, Definition, Member};
use crate::{Service, ServiceError, ServiceHandle};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running [`Service`] under a test's control. Dropping it shuts the service down.
///
/// Failures wait in the database, and are retried only by [`make_retries_due`](Self::make_retries_due). Circuit breakers and rate limits
/// are off, so every failure spends an attempt. A recurring event occurs only at [`advance_to`](Self::advance_to).
/// Each method that causes work waits until the service is [idle](Self::idle), before and after.
///
/// # Errors
/// The async methods return a [`TestError`] if a wait times out, the service has stopped or a query fails.
///
/// # Cancel safety
/// The service continues the work that a cancelled call has caused.
#[derive(Debug)]
#[non_exhaustive]
pub struct TestService<S> {
    store: S,
    broker: TestBroker,
    reports: watch::Sender<Vec<Report>>,
    handle: ServiceHandle,
    task: Mutex<Option<AbortOnDropHandle<Result<(), ServiceError>>>>,
    has_relay: bool,
    recurring: Vec<Recurring>,
    timeout: Duration,
}

#[derive(Debug)]
struct Report {
    queue: Arc<Queue>,
    position: Option<String>,
    outcome: Outcome,
}

impl<S: InboxStore + HasOutbox<Outbox: OutboxAdmin> + Clone> TestService<S> {
    /// Starts the service, and waits up to 30 s for that. Its brokers, topic prefix, address and shutdown trigger are not used,
    /// except that it refuses the subscriptions and routes that its kind of broker would.
    pub async fn start(mut service: Service<S>) -> Result<Self, TestError> {
        service.shutdown_triggers.clear();
        // Failures at the broker imply an order, which the test keeps.
        service.parts.apply_failure_storage();
        let mut broker = TestBroker::like(service.parts.broker.product().ok());
        for subscription in service.parts.consumers.iter().flat_map(|member| &member.subscriptions) {
            broker.check_failure_storage(subscription).map_err(ServiceError::Config)?;
        }
        let mut service =
            service.failures_in_database(true).topic_prefix("").shutdown_on(std::future::pending());
        #[cfg(feature = "endpoints")]
        service.addresses.clear();
        let handle = service.handle();
        let parts = &mut service.parts;
        let reports = watch::Sender::<Vec<_>>::default();
        parts.resolve_subscriptions(broker.product()).map_err(ServiceError::Config)?;
        for Member { subscriptions, definition } in &mut parts.consumers {
            let ([subscription], Definition::Built(consumer)) = (subscriptions.as_slice(), definition) else {
                continue;
            };
            let queue = broker.add(subscription);
            let reports = reports.clone();
            let observer = move |message: &Message, outcome| {
                let (queue, position) = (Arc::clone(&queue), message.origin.position.clone());
                reports.send_modify(|all| all.push(Report { queue, position, outcome }));
            };
            test_mode::enable(&mut **consumer, Arc::new(observer));
        }
        parts.broker = BrokerSource::Connected(Arc::new(broker.clone()));
        parts.previous_broker = None;
        let mut recurring = Vec::new();
        if let Some(relay) = &mut parts.relay {
            relay.check_settings("").map_err(|error| ServiceError::Relay(RelayError::Config(error)))?;
            recurring = relay.take_recurring();
        }
        let (store, has_relay) = (parts.store.clone(), parts.relay.is_some());
        #[cfg(feature = "sqlx-sqlite")]
        if let Some(pool) = <dyn std::any::Any>::downcast_ref(&store).map(crate::sql::SqliteInbox::pool) {
            // `#[sqlx::test]` creates a file whose commits are not durable. If this fails, the startup check reports that.
            let _ = crate::sql::sqlx::raw_sql("PRAGMA journal_mode = WAL").execute(pool).await;
        }
        let task = Mutex::new(Some(AbortOnDropHandle::new(tokio::spawn(service.run()))));
        let test =
            Self { store, broker, reports, handle, task, has_relay, recurring, timeout: DEFAULT_TIMEOUT };
        match timeout(test.timeout, test.handle.started()).await {
            Ok(true) => Ok(test),
            Ok(false) => test.join().await.and(Err(TestError::Stopped)),
            Err(_) => Err(test.timed_out("the startup")),
        }
    }

    /// Sets the timeout of each later wait. Default: 30 s.
    #[must_use]
    pub const fn timeout(mut self, time: Duration) -> Self {
        self.timeout = time;
        self
    }

    /// Delivers an event to its subscribers, or a raw message to all consumers, and returns the outcomes by consumer name.
    pub async fn deliver<K>(
        &self,
        message: &impl Deliverable<K>,
    ) -> Result<BTreeMap<String, Outcome>, TestError> {
        self.send(None, message.to_message()?).await
    }

    /// Delivers to one consumer, and returns its outcome. Fails if that consumer does not subscribe to the event.
    pub async fn deliver_to<K>(
        &self,
        consumer: &str,
        message: &impl Deliverable<K>,
    ) -> Result<Outcome, TestError> {
        let outcome = self.send(Some(consumer), message.to_message()?).await?.remove(consumer);
        outcome.ok_or_else(|| TestError::NotSubscribed(consumer.to_owned()))
    }

    /// Returns all of a consumer's outcomes so far, oldest first, including those of retries and relayed events.
    #[must_use]
    pub fn outcomes(&self, consumer: &str) -> Vec<Outcome> {
        self.reports
            .borrow()
            .iter()
            .filter(|it| it.queue.consumer() == consumer)
            .map(|it| it.outcome.clone())
            .collect()
    }

    /// Returns the outbox's events of this type and version in the order of their insertion, whether or not they are published.
    pub async fn appended<E: EventType + DeserializeOwned>(&self) -> Result<Vec<E>, TestError> {
        let (outbox, mut ids, mut events) = (self.store.outbox(), BTreeMap::new(), Vec::new());
        // In this order, an event that is published meanwhile is not missed.
        for status in [None, Some(Status::Published)] {
            ids.extend(
                outbox
                    .list(&filter::<E>(status), usize::MAX)
                    .await?
                    .into_iter()
                    .map(|it| (it.position, it.id)),
            );
        }
        for id in ids.values() {
            let message = outbox.show(id).await?.map(|(_, message)| message);
            events.extend(decode::<E>(message)?);
        }
        Ok(events)
    }

    /// Returns the scheduled events of this type and version with their due times, soonest first.
    pub async fn scheduled<E: EventType + DeserializeOwned>(
        &self,
    ) -> Result<Vec<(E, SystemTime)>, TestError> {
        let (outbox, mut events) = (self.store.outbox(), Vec::new());
        for OutboxEntry { id, next_attempt_at, .. } in
            outbox.list_scheduled(&filter::<E>(None), usize::MAX).await?
        {
            events.extend(
                decode::<E>(outbox.show_scheduled(&id).await?)?.zip(next_attempt_at.map(SystemTime::from)),
            );
        }
        Ok(events)
    }

    /// Retries each message that waits for a retry, once, and returns their number.
    pub async fn make_retries_due(&self) -> Result<u64, TestError> {
        self.idle().await?;
        let (failures, query) = (StoredFailures::new(&self.store)?, Query::default().state(State::Retrying));
        let summary = failures.run(&query, &Bulk::replay(), |_, _, _| {}).await.map_err(Box::new)?;
        self.idle().await.map(|()| summary.replayed)
    }

    /// Makes the events due that are now scheduled within this time; [`Duration::MAX`] selects all. They are handled one at a time,
    /// soonest first, so a handler can cancel a later one.
    pub async fn make_scheduled_due(&self, within: Duration) -> Result<(), TestError> {
        self.idle().await?;
        let (outbox, now) = (self.store.outbox(), SystemTime::now());
        for OutboxEntry { id, next_attempt_at, .. } in
            outbox.list_scheduled(&OutboxFilter::default(), usize::MAX).await?
        {
            if next_attempt_at
                .is_some_and(|at| SystemTime::from(at).duration_since(now).unwrap_or_default() <= within)
            {
                outbox.make_scheduled_due(&id).await?;
                self.idle().await?;
            }
        }
        Ok(())
    }

    /// Publishes the next occurrence of a recurring event before its time, and returns that time. Each call advances by one.
    pub async fn advance_to(&self, name: &str) -> Result<SystemTime, TestError> {
        let declared = self.recurring.iter().find(|it| it.name() == name);
        let declared = declared.ok_or_else(|| TestError::NotRecurring(name.to_owned()))?;
        self.idle().await?;
        let at = recurring::append_next(&self.store.outbox(), declared).await?;
        self.idle().await?;
        Ok(at.into())
    }

    /// Waits until the relay, if there is one, has published every due event, and every message has an outcome.
    pub async fn idle(&self) -> Result<(), TestError> {
        let mut pending = "a query".to_owned();
        let wait = async {
            while let Some(work) = self.pending().await? {
                pending = work;
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let result = tokio::select! {
            biased;
            () = self.handle.stopping() => return self.join().await.and(Err(TestError::Stopped)),
            result = timeout(self.timeout, wait) => result,
        };
        result.map_err(|_| self.timed_out(&pending))?
    }

    /// Shuts the service down gracefully, for example before another one starts on the same database.
    pub async fn shut_down(self) -> Result<(), TestError> {
        self.handle.shut_down();
        self.join().await
    }

    /// Describes unfinished work. Each place is read before the one that its work moves to. Only a handler moves work in the other
    /// direction, and it reports an outcome before its own message is settled.
    async fn pending(&self) -> Result<Option<String>, TestError> {
        let (reports, outbox) = (self.reports.subscribe(), self.store.outbox());
        if let Some(message) = self.broker.unsettled() {
            return Ok(Some(message));
        }
        if self.has_relay {
            let has_due = outbox.backlog().await?.pending > 0;
            let event = outbox.list(&OutboxFilter::default(), 1).await?.pop().map(
                |OutboxEntry { id, status, last_error, .. }| {
                    format!("the outbox event {id} ({})", last_error.as_deref().unwrap_or(status.as_str()))
                },
            );
            if has_due || event.is_some() {
                self.handle.wake_relay();
                return Ok(event.or_else(|| Some("a scheduled event that is due".to_owned())));
            }
        }
        for queue in self.broker.subscribers(None) {
            if test_mode::has_due_rows(&*self.store.failure_store(), &Scope::of(&queue.subscription)).await? {
                return Ok(Some(format!("{} to handle a stored message", queue.consumer())));
            }
        }
        let changed = || reports.borrow().has_changed().then(|| "handlers that keep causing work".to_owned());
        Ok(self.broker.unsettled().or_else(changed))
    }

    async fn send(
        &self,
        only: Option<&str>,
        (to, message): (Option<Destination>, Message),
    ) -> Result<BTreeMap<String, Outcome>, TestError> {
        self.idle().await?;
        let (earlier, mut sent) = (self.reports.borrow().len(), BTreeMap::new());
        for queue in self.broker.subscribers(to.as_ref()) {
            if only.is_none_or(|name| name == queue.consumer()) && !sent.contains_key(queue.consumer()) {
                sent.insert(queue.consumer(), (queue, queue.send(to.as_ref(), &message).await?));
            }
        }
        self.idle().await?;
        let reports = self.reports.borrow();
        let outcomes = sent.into_iter().filter_map(|(name, (queue, position))| {
            let is_own = |it: &&Report| Arc::ptr_eq(&it.queue, queue) && it.position == position;
            Some((name.to_owned(), reports[earlier..].iter().find(is_own)?.outcome.clone()))
        });
        Ok(outcomes.collect())
    }

    async fn join(&self) -> Result<(), TestError> {
        let task = self.task.lock().await.take().ok_or(TestError::Stopped)?;
        let joined = timeout(self.timeout, task).await.map_err(|_| self.timed_out("the shutdown"))?;
        Ok(joined.map_err(|_| TestError::Stopped)??)
    }

    fn timed_out(&self, pending: &str) -> TestError {
        TestError::TimedOut(
            self.timeout,
            [vec![pending.to_owned()], self.handle.not_ready()].concat().join("; "),
        )
    }
}

fn filter<E: EventType>(status: Option<Status>) -> OutboxFilter {
    let mut filter = OutboxFilter::default();
    (filter.destination, filter.event_type, filter.status) =
        (Some(E::TOPIC.into()), Some(E::TYPE.into()), status);
    filter
}

/// Skips another version of the type. As for a router, a message without one has version 1.
fn decode<E: EventType + DeserializeOwned>(message: Option<Message>) -> Result<Option<E>, TestError> {
    let message = message.filter(|it| it.schema_version.as_deref().unwrap_or("1") == E::VERSION.to_string());
    message.as_ref().map(json).transpose().map_err(|failure| TestError::Decode(E::TYPE, failure.to_string()))
}
