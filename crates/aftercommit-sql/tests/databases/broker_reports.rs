//! What a consumer does with the losses and findings that its broker reports.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::environment;
use aftercommit_core::driver::facts::Loss;
use aftercommit_core::driver::source::LossRecorder;
use aftercommit_core::{
    Broker, BrokerError, Destination, Finding, Message, Outgoing, Publisher, Source, SourceState,
    Subscription,
};
use aftercommit_inbox::driver::control::facts::RecordedLoss;
use aftercommit_inbox::driver::deployment::declare;
use aftercommit_inbox::{Consumer, InboxStore, Retention, Running};
use aftercommit_memory::MemoryBroker;
use aftercommit_model_store as model;
use async_trait::async_trait;
use test_support::logs;
use test_support::model::in_virtual_time;
use test_support::suites::AnyStore;
use tokio::time::{sleep, timeout};

use crate::database::{Database, HOUR, SqlStore, Store};
use crate::harness::{Recorder, billing_orders, eventually, stop};

on_each_database!(with_model[loss_is_recorded_until_it_is_acknowledged, loss_of_a_broker_with_inexact_counts_is_uncertain], loss_is_recorded_once_its_table_can_be_written);

#[derive(Default)]
struct Reporting {
    inner: MemoryBroker,
    findings: Mutex<Vec<Finding>>,
    recorder: Mutex<Option<Arc<dyn LossRecorder>>>,
    has_inexact_counts: bool,
    fails_lookups: bool,
    /// Replaces the state of the inner broker's queue.
    state: Mutex<Option<SourceState>>,
    window: Mutex<Option<Duration>>,
}

impl Reporting {
    async fn start(self: &Arc<Self>, store: impl Store) -> Running {
        self.run(bare(Consumer::new(AnyStore::full(store), Recorder::default())).operator_control(false))
            .await
    }

    async fn run(self: &Arc<Self>, consumer: Consumer<AnyStore>) -> Running {
        logs::capture();
        self.declare(&billing_orders()).await.unwrap();
        consumer.start(self.clone(), billing_orders()).await.unwrap()
    }

    fn set_state(&self, state: SourceState) {
        *self.state.lock().unwrap() = Some(state);
    }

    async fn report(&self, partition: &str, end: i64) {
        let recorder = self.recorder.lock().unwrap().clone().unwrap();
        recorder.record(&[Loss::new(partition, 10..end)]).await;
    }
}

#[async_trait]
impl Broker for Reporting {
    fn product(&self) -> &'static str {
        self.inner.product()
    }

    async fn declare(&self, subscription: &Subscription) -> Result<(), BrokerError> {
        self.inner.declare(subscription).await
    }

    async fn check(&self, _: &Subscription) -> Result<Vec<Finding>, BrokerError> {
        Ok(self.findings.lock().unwrap().clone())
    }

    fn has_exact_counts(&self) -> bool {
        !self.has_inexact_counts
    }

    async fn source_state(&self, subscription: &Subscription) -> Result<SourceState, BrokerError> {
        if self.fails_lookups {
            let reason = "the connection was lost".to_owned();
            return Err(BrokerError::Unreachable {
                product: "memory",
                address: String::new(),
                reason,
                source: None,
            });
        }
        let state = self.inner.source_state(subscription).await?;
        Ok(self.state.lock().unwrap().clone().unwrap_or(state))
    }

    async fn replay_window(&self, _: &Subscription) -> Result<Option<Duration>, BrokerError> {
        Ok(*self.window.lock().unwrap())
    }

    async fn lag(&self, subscription: &Subscription) -> Result<Option<u64>, BrokerError> {
        self.inner.lag(subscription).await
    }

    async fn source(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.inner.source(subscription).await
    }

    async fn source_with_recorder(
        &self,
        subscription: &Subscription,
        recorder: Arc<dyn LossRecorder>,
    ) -> Result<Box<dyn Source>, BrokerError> {
        *self.recorder.lock().unwrap() = Some(recorder);
        self.source(subscription).await
    }

    async fn publisher(&self) -> Result<Box<dyn Publisher>, BrokerError> {
        self.inner.publisher().await
    }

    fn again(&self, subscription: &Subscription, message: Message, after: Duration) -> Option<Outgoing> {
        self.inner.again(subscription, message, after)
    }

    fn dead_letter(&self, subscription: &Subscription) -> Destination {
        self.inner.dead_letter(subscription)
    }

    async fn dead_letters(&self, subscription: &Subscription) -> Result<Box<dyn Source>, BrokerError> {
        self.inner.dead_letters(subscription).await
    }
}

async fn recorded(store: &impl InboxStore) -> Vec<RecordedLoss> {
    store.consumer_control().reports().await.unwrap().losses.unwrap()
}

async fn loss_is_recorded_until_it_is_acknowledged<S: Store>(database: &Database<S>) {
    let broker = Arc::new(Reporting::default());
    let running = broker.start(database.sandbox.store(4).await.unwrap()).await;
    for end in [20, 910, 30] {
        broker.report("partition 0", end).await;
    }
    let losses = recorded(&database.store).await;
    let described = losses.iter().map(|it| format!("{} on {}: {}", it.consumer, it.source, it.loss));
    assert_eq!(Vec::from_iter(described), ["billing on orders: offsets 10 to 909 in partition 0"]);
    database.store.consumer_control().delete_losses(&losses).await.unwrap();
    stop(running).await;
    assert_eq!(recorded(&database.store).await, []);
}

async fn loss_of_a_broker_with_inexact_counts_is_uncertain<S: Store>(database: &Database<S>) {
    let broker = Arc::new(Reporting { has_inexact_counts: true, ..Reporting::default() });
    let running = broker.start(database.sandbox.store(4).await.unwrap()).await;
    broker.report("partition 0", 20).await;
    stop(running).await;
    let losses = recorded(&database.store).await;
    assert_eq!(
        Vec::from_iter(losses.iter().map(|it| (&*it.loss.partition, it.loss.is_certain))),
        [("partition 0", false)]
    );
    database.store.consumer_control().delete_losses(&losses).await.unwrap();
    assert_eq!(recorded(&database.store).await, []);
}

async fn loss_is_recorded_once_its_table_can_be_written<S: SqlStore>(database: &Database<S>) {
    let broker = Arc::new(Reporting::default());
    let partition = format!("partition {}", rand::random::<u64>());
    let running = broker.start(database.sandbox.store(4).await.unwrap()).await;
    database.store.execute("ALTER TABLE {s}.inbox_losses RENAME COLUMN kind TO broken").await;
    let repair = async {
        eventually(async || logs::count(&[&partition, "kind"]) > 0, true).await;
        database.store.execute("ALTER TABLE {s}.inbox_losses RENAME COLUMN broken TO kind").await;
    };
    tokio::join!(broker.report(&partition, 20), repair);
    assert_eq!(database.store.consumer_control().reports().await.unwrap().losses.unwrap().len(), 1);
    stop(running).await;
}

#[test]
fn source_waits_through_an_outage_until_its_loss_is_recorded() {
    in_virtual_time(async {
        let (broker, database) =
            (Arc::new(Reporting::default()), model::Database::new(environment::now_utc()));
        let running = broker.start(database.connect(4)).await;
        database.set_available(false);
        let mut reporting = std::pin::pin!(broker.report("partition 0", 20));
        timeout(HOUR, &mut reporting).await.unwrap_err();
        database.set_available(true);
        timeout(Duration::from_mins(1), reporting).await.unwrap();
        assert_eq!(recorded(&database.connect(1)).await.len(), 1);
        stop(running).await;
    });
}

#[test]
fn finding_is_logged_once_until_it_changes() {
    in_virtual_time(async {
        let (broker, place) = (Arc::new(Reporting::default()), "queue with changing findings");
        let (warning, refusal) =
            (Finding::warn(place, "limited", "fix"), Finding::refuse(place, "unbound", "fix"));
        broker.findings.lock().unwrap().push(warning.clone());
        let running = broker.start(Database::model().await.store).await;
        for (findings, lines, is_ready) in [
            (vec![warning.clone()], 1, true),
            (vec![warning.clone(), refusal], 2, false),
            (vec![], 2, true),
            (vec![warning], 3, true),
        ] {
            *broker.findings.lock().unwrap() = findings;
            sleep(Duration::from_mins(5)).await;
            assert_eq!((logs::count(&[place]), running.health().is_ready()), (lines, is_ready));
        }
        stop(running).await;
    });
}

#[test]
fn deleted_queue_is_declared_again_only_on_request_and_after_its_loss_is_recorded() {
    for declares in [true, false] {
        in_virtual_time(async {
            let broker = Arc::new(Reporting::default());
            let database = model::Database::new(environment::now_utc());
            let consumer = bare(Consumer::new(AnyStore::full(database.connect(4)), Recorder::default()));
            let running = broker.run(consumer.declare_when_missing(declares)).await;
            database.set_available(false);
            broker.inner.delete_queue("orders");
            sleep(HOUR).await;
            assert_eq!(broker.inner.depth("orders"), None);
            database.set_available(true);
            sleep(Duration::from_mins(2)).await;
            let losses = recorded(&database.connect(1)).await;
            assert_eq!(Vec::from_iter(losses.into_iter().map(|it| it.loss)), [Loss::of_source()]);
            assert_eq!(broker.inner.depth("orders").is_some(), declares);
            assert_eq!(running.health().is_ready(), declares);
            stop(running).await;
        });
    }
}

#[test]
fn startup_declares_no_deleted_queue_while_an_outage_hides_its_loss() {
    for fails_lookups in [false, true] {
        in_virtual_time(async {
            let broker = Arc::new(Reporting { fails_lookups, ..Reporting::default() });
            let database = model::Database::new(environment::now_utc());
            stop(broker.start(database.connect(4)).await).await;
            broker.inner.delete_queue("orders");
            let store = database.connect(4);
            database.set_available(fails_lookups);
            let result = declare(&store, &*broker, &billing_orders()).await;
            assert!(result.is_err_and(|error| error.is_retryable()), "fails_lookups: {fails_lookups}");
            assert_eq!(broker.inner.depth("orders"), None);
            database.set_available(true);
            declare(&store, &broker.inner, &billing_orders()).await.unwrap();
            assert_eq!(recorded(&store).await.len(), 1);
        });
    }
}

#[test]
fn only_another_identity_is_a_loss_and_it_is_reported_once() {
    let id = |text: &str| SourceState::Identified(text.to_owned());
    for is_restarted in [false, true] {
        in_virtual_time(async {
            let broker = Arc::new(Reporting::default());
            let database = model::Database::new(environment::now_utc());
            let store = database.connect(1);
            let mut running = broker.start(database.connect(4)).await;
            for (state, count) in [
                (id("a"), 0),
                (SourceState::Unknown, 0),
                (SourceState::Present, 0),
                (id("a"), 0),
                (id("b"), 1),
                (id("b"), 0),
            ] {
                broker.set_state(state.clone());
                if is_restarted {
                    stop(running).await;
                    running = broker.start(database.connect(4)).await;
                }
                sleep(Duration::from_mins(2)).await;
                let losses = recorded(&store).await;
                assert_eq!(losses.len(), count, "{state:?}");
                store.consumer_control().delete_losses(&losses).await.unwrap();
            }
            stop(running).await;
        });
    }
}

#[test]
fn derived_retention_follows_the_window_and_prunes_nothing_while_it_is_unknown() {
    const DAY: Duration = Duration::from_hours(24);
    for (window, is_kept) in [(Some(HOUR), false), (Some(DAY), true), (None, true)] {
        in_virtual_time(async {
            let broker = Arc::new(Reporting { window: Mutex::new(Some(HOUR)), ..Reporting::default() });
            let database = Database::model().await;
            let retention =
                Retention::for_republished_sources(&*broker, &[&billing_orders()], 2 * HOUR).await;
            let consumer = bare(Consumer::new(
                AnyStore::full(database.sandbox.store(4).await.unwrap()),
                Recorder::default(),
            ));
            let running = broker.run(consumer.retention(retention.unwrap().unwrap())).await;
            let outgoing = Outgoing::new(
                Destination::new("").with_routing_key("orders"),
                Message::new("{}").with_id("1"),
            );
            broker.publisher().await.unwrap().publish(outgoing).await.unwrap();
            sleep(HOUR).await;
            assert_eq!(database.sandbox.claims().await.unwrap().len(), 1);
            *broker.window.lock().unwrap() = window;
            sleep(7 * HOUR).await;
            assert_eq!(database.sandbox.claims().await.unwrap().len(), usize::from(is_kept), "{window:?}");
            stop(running).await;
        });
    }
}
