//! A database without aftercommit's tables, and a broker without queues.

use std::sync::Arc;

use aftercommit::core::driver::chain;
use aftercommit::memory::{MemoryBroker, Settings, Time};
use aftercommit::outbox::Event;
use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::{self, SqliteConnection};
use aftercommit::{Destination, Failure, Handled, Handler, Message, Service, Subscription, raw_fn};
pub(crate) use test_support::until::eventually;

pub(crate) struct Fixture {
    pub(crate) store: SqliteInbox,
    pub(crate) broker: MemoryBroker,
    _directory: tempfile::TempDir,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = SqliteInbox::open(directory.path().join("shop.db"), Default::default()).await.unwrap();
        let broker = MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() });
        Self { store, broker, _directory: directory }
    }

    pub(crate) fn service(&self) -> Service<SqliteInbox> {
        Service::with_broker(self.store.clone(), Arc::new(self.broker.connect()))
            .shutdown_on(std::future::pending())
    }

    /// Appends an event whose key is the first character of its id.
    pub(crate) async fn append(&self, id: &'static str) {
        let event =
            Event::new(Destination::new("orders"), Message::new("").with_id(id).with_key(&id[..1])).unwrap();
        let mut tx = self.store.begin().await.unwrap();
        self.store.outbox().append(&mut tx, &[event]).await.unwrap();
        tx.commit().await.unwrap();
    }

    /// The same for an event of this type, which is also its routing key.
    pub(crate) async fn append_typed(&self, event_type: &str, id: &'static str) {
        let mut message = Message::new("null").with_id(id).with_key(&id[..1]);
        message.event_type = Some(event_type.to_owned());
        let event = Event::new(Destination::new("orders").with_routing_key(event_type), message).unwrap();
        let mut tx = self.store.begin().await.unwrap();
        self.store.outbox().append(&mut tx, &[event]).await.unwrap();
        tx.commit().await.unwrap();
    }

    pub(crate) async fn wait_for_rows(&self, query: &'static str, expected: &[&str]) {
        let rows =
            async || sqlx::query_scalar::<_, String>(query).fetch_all(self.store.pool()).await.unwrap();
        eventually(rows, Vec::from_iter(expected.iter().map(|row| (*row).to_owned()))).await;
    }
}

pub(crate) const STORED: &str =
    "SELECT consumer_name || ' ' || message_id || ' ' || state FROM inbox_failures ORDER BY 1";
pub(crate) const APPLIED: &str = "SELECT consumer_name || ' ' || message_id FROM inbox_messages ORDER BY 1";

pub(crate) fn orders(consumer: &str) -> Subscription {
    Subscription::topic(consumer, "orders").unwrap()
}

/// Fails as the id specifies.
pub(crate) fn handler() -> impl Handler<SqliteInbox> {
    async fn handle(_: &mut SqliteConnection, message: &Message) -> Result<Handled, Failure> {
        match &message.id.as_deref().unwrap()[1..] {
            b"-poison" => Err(Failure::poison("invalid")),
            b"-outage" => Err(Failure::transient("unavailable")),
            _ => Ok(Handled::Applied),
        }
    }
    raw_fn(handle)
}

/// Runs `test` once the service has started.
pub(crate) async fn while_running(service: Service<SqliteInbox>, test: impl Future<Output = ()>) {
    let (handle, running) = (service.handle(), tokio::spawn(service.run()));
    assert!(handle.started().await, "{:?}", running.await);
    test.await;
    handle.shut_down();
    running.await.unwrap().unwrap();
}

pub(crate) async fn start_and_stop(service: Service<SqliteInbox>) {
    while_running(service, async {}).await;
}

/// Returns the error of a start that must be refused.
pub(crate) async fn refusal(service: Service<SqliteInbox>) -> String {
    let handle = service.handle();
    let running = tokio::spawn(service.run());
    assert!(!handle.started().await, "it has started");
    let error = running.await.unwrap().unwrap_err();
    assert!(!error.is_retryable(), "{error:?}");
    chain(&error)
}
