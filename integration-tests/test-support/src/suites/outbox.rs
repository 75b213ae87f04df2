//! An outbox of any type, and its fixture.

use std::any::Any;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit_conformance::driver::outbox::{OutboxFixture, OutboxSandbox, Row, Writer};
use aftercommit_core::driver::facts::RecurringRecord;
use aftercommit_core::{BoxError, StoreError, Subscription};
use aftercommit_outbox::driver::routes::RouteRecord;
use aftercommit_outbox::driver::{Backlog, ClaimRequest, Claimed, MoveTarget, Moved, Token, Unsent};
use aftercommit_outbox::{Cancellation, Event, OutboxAdmin, OutboxStore};
use async_trait::async_trait;
use time::OffsetDateTime;

type Result<T, E = StoreError> = std::result::Result<T, E>;

/// The database fixture of the outbox and relay suites.
pub struct AnyOutboxFixture(pub(super) Arc<dyn OutboxFixture<AnyOutbox>>);

impl AnyOutboxFixture {
    /// Erases the type of the fixture's outbox.
    pub fn new<S: OutboxStore>(fixture: impl OutboxFixture<S>) -> Self {
        let fixture: Box<dyn OutboxFixture<S>> = Box::new(fixture);
        Self(Arc::new(Adapter(fixture)))
    }
}

pub(super) struct AnyOutbox {
    typed: Arc<dyn Any + Send + Sync>,
    store: Arc<dyn OutboxStore<Connection = AnyWriter>>,
}

/// A producer's writer. It is also its connection, whose type must be sized.
pub(super) struct AnyWriter(Box<dyn DynWriter>);

impl AnyWriter {
    fn typed<T: Any>(&mut self) -> &mut T {
        self.0.connection().downcast_mut().expect("the connection belongs to another type of outbox")
    }
}

struct Adapter<T>(T);

#[async_trait]
trait DynWriter: Send {
    fn connection(&mut self) -> &mut dyn Any;
    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError>;
}

#[async_trait]
impl<S: OutboxStore> DynWriter for Adapter<Box<dyn Writer<S>>> {
    fn connection(&mut self) -> &mut dyn Any {
        self.0.connection()
    }

    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError> {
        self.0.end(commit).await
    }
}

#[async_trait]
impl Writer<AnyOutbox> for AnyWriter {
    fn connection(&mut self) -> &mut Self {
        self
    }

    async fn end(self: Box<Self>, commit: bool) -> Result<(), BoxError> {
        self.0.end(commit).await
    }
}

erase! {
    OutboxStore for Adapter { type Connection = AnyWriter; }
    and AnyOutbox to |this| this.store, { type Connection = AnyWriter; }
    fn product() -> &'static str;
    fn wake_relays() -> ();
    async fn forward_wake_ups(relay: aftercommit_outbox::driver::WakeHandle) -> ();
    async fn check() -> Result<()>;
    async fn append(db: &mut AnyWriter => typed, events: &[Event]) -> Result<()>;
    async fn schedule(db: &mut AnyWriter => typed, events: &[Event], not_before: SystemTime) -> Result<()>;
    async fn schedule_after(db: &mut AnyWriter => typed, events: &[Event], delay: Duration) -> Result<()>;
    async fn cancel(db: &mut AnyWriter => typed, id: &str) -> Result<Cancellation>;
    async fn claim(token: &Token, lease: Duration, wanted: &ClaimRequest<'_>) -> Result<Vec<Claimed>>;
    async fn renew(token: &Token, ids: &[&str], lease: Duration) -> Result<usize>;
    async fn complete(token: &Token, ids: &[&str]) -> Result<usize>;
    async fn move_to_queues(target: &MoveTarget, wanted: &ClaimRequest<'_>) -> Result<Option<Moved>>;
    async fn release_abandoned() -> Result<usize>;
    async fn put_back(token: &Token, events: &[Unsent]) -> Result<usize>;
    async fn prune(age: Duration, limit: usize) -> Result<usize>;
    async fn backlog() -> Result<Backlog>;
    async fn recurring() -> Result<Vec<RecurringRecord>>;
    async fn advance_recurring(from: Option<&RecurringRecord>, to: &RecurringRecord, events: &[Event]) -> Result<bool>;
    async fn now() -> Result<OffsetDateTime>;
    async fn route(route: &Subscription) -> Result<Option<RouteRecord>>;
    async fn record_missing(route: &Subscription, since: Option<OffsetDateTime>) -> Result<()>;
    async fn record_verified(route: &Subscription, time: OffsetDateTime, version: Option<i64>) -> Result<()>;
    async fn revoke_claims(grace: Duration) -> Result<()>;
    async fn republish(published: RangeInclusive<OffsetDateTime>, limit: usize) -> Result<usize>;
    async fn prune_before(time: OffsetDateTime, age: Duration, limit: usize) -> Result<usize>;
    async fn record_heartbeat(heartbeat: &aftercommit_core::driver::facts::RelayHeartbeat) -> Result<()>;
    async fn recorded_consumers() -> Result<Vec<aftercommit_outbox::driver::routes::RecordedConsumer>>;
    async fn running_relays() -> Result<Vec<aftercommit_core::driver::facts::RelayHeartbeat>>;
    async fn last_relay() -> Result<Option<aftercommit_core::driver::facts::RelayHeartbeat>>;
}

forward! {
    [impl<S: OutboxStore> OutboxFixture<AnyOutbox> for Adapter<Box<dyn OutboxFixture<S>>>] to |this| this.0, {
        async fn sandbox(&self, trial: &str) -> Result<Arc<dyn OutboxSandbox<AnyOutbox>>, BoxError> {
            Ok(Arc::new(Adapter(self.0.sandbox(trial).await?)))
        }
    }
    fn one_writer() -> Option<&'static str>;
}

forward! {
    [impl<S: OutboxStore> OutboxSandbox<AnyOutbox> for Adapter<Arc<dyn OutboxSandbox<S>>>] to |this| this.0, {
        async fn store(&self) -> Result<AnyOutbox, BoxError> {
            let adapter = Arc::new(Adapter(self.0.store().await?));
            Ok(AnyOutbox { typed: adapter.clone(), store: adapter })
        }

        fn admin<'a>(&self, store: &'a AnyOutbox) -> &'a dyn OutboxAdmin {
            let adapter = store.typed.downcast_ref::<Adapter<S>>();
            self.0.admin(&adapter.expect("the outbox belongs to another fixture").0)
        }

        async fn writer(&self, in_transaction: bool) -> Result<Box<dyn Writer<AnyOutbox>>, BoxError> {
            Ok(Box::new(AnyWriter(Box::new(Adapter(self.0.writer(in_transaction).await?)))))
        }
    }
    async fn insert(destination: &str, payload: &str, headers: &str) -> Result<(), BoxError>;
    async fn pass(time: Duration) -> Result<(), BoxError>;
    async fn rows() -> Result<Vec<Row>, BoxError>;
    async fn tear_down() -> Result<(), BoxError>;
}
