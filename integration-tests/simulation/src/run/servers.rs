//! The broker and the database, and the recording of what they see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxError, Broker as _, Delay};
use aftercommit_inbox::InboxStore as _;
use aftercommit_memory::driver::{Activity, QueueKind};
use aftercommit_memory::{self as memory, MemoryBroker};
use aftercommit_model_store::{Change, ClientId, Database, Loss, ModelStore, Reply, Statement};
use parking_lot::Mutex;
use rand::RngExt as _;

use super::recorder::{RUNNING, Recorder};
use crate::history::{Kind, Step};
use crate::scenario::Scenario;
use crate::scenario::faults::Fault;
use crate::scenario::settings::{Blocking, SOURCE, Settings, Storage};
use crate::scenario::traffic::{PREPARED, number_of};

/// The longest delay in the client; the default on RabbitMQ, Kafka and Pulsar.
pub(crate) const MAX_HELD: Duration = Duration::from_mins(10);
/// The default of sqlx.
const POOL_SIZE: usize = 10;
/// For how many round trips after any event the database has latency.
const BUSY_ROUND_TRIPS: u32 = 12;

pub(super) struct Servers {
    /// The operator's connection.
    pub(super) broker: MemoryBroker,
    pub(super) producer: MemoryBroker,
    pub(super) database: Database,
    /// The instance of each client.
    broker_clients: Arc<Mutex<BTreeMap<memory::driver::ClientId, usize>>>,
    database_clients: Arc<Mutex<BTreeMap<ClientId, usize>>>,
    loses_next_statement: Arc<AtomicBool>,
}

impl Servers {
    pub(super) async fn start(scenario: &Arc<Scenario>, recorder: &Arc<Recorder>) -> Result<Self, BoxError> {
        let settings = memory::Settings {
            time: memory::Time::Real,
            delay: Delay::Held { longest: MAX_HELD },
            ..Default::default()
        };
        let broker = MemoryBroker::with_distribution(settings, scenario.distribution);
        // These settings need every queue that any deployment does.
        broker
            .declare(
                &Settings { storage: Storage::Broker, blocking: Blocking::Nothing, ..scenario.settings }
                    .subscription()?,
            )
            .await?;
        let servers = Self {
            producer: broker.connect(),
            broker,
            database: Database::new(recorder.now_utc()),
            broker_clients: Arc::default(),
            database_clients: Arc::default(),
            loses_next_statement: Arc::default(),
        };
        servers.observe_broker(Arc::clone(recorder));
        servers.observe_database(Arc::clone(scenario), Arc::clone(recorder));
        servers.intercept_statements(Arc::clone(recorder), scenario.latency);
        Ok(servers)
    }

    pub(super) fn connect_broker(&self, instance: usize) -> MemoryBroker {
        let broker = self.broker.connect();
        self.broker_clients.lock().insert(broker.client_id(), instance);
        broker
    }

    pub(super) fn connect_database(&self, instance: Option<usize>) -> ModelStore {
        let store = self.database.connect(POOL_SIZE);
        self.database_clients.lock().extend(instance.map(|instance| (store.client_id(), instance)));
        store
    }

    pub(super) fn lose_next_statement(&self) {
        self.loses_next_statement.store(true, Ordering::Relaxed);
    }

    /// Returns the messages that are in any queue or in the failure table.
    pub(super) fn remaining(&self) -> BTreeSet<usize> {
        let queued = self.broker.messages().into_iter().filter_map(|entry| number_of(&entry.message));
        queued
            .chain(self.database.stored_messages().iter().filter_map(|row| row.id.parse::<usize>().ok()))
            .collect()
    }

    pub(super) async fn has_loss(&self) -> Result<bool, BoxError> {
        let control = self.connect_database(None).consumer_control();
        let reports = control.reports().await?;
        Ok(!reports.losses.map_err(|unreadable| unreadable.reason)?.is_empty())
    }

    fn observe_broker(&self, recorder: Arc<Recorder>) {
        let (instances, producer, mut delivered) =
            (Arc::clone(&self.broker_clients), self.producer.client_id(), BTreeSet::new());
        self.broker.observe(move |activity| {
            let (client, change, entry) = match activity {
                Activity::Message { client, change, entry, .. } => (client, change, entry),
                Activity::Rebalanced { queue, .. } if queue == SOURCE => {
                    return recorder.record(None, Kind::Rebalanced);
                }
                _ => return,
            };
            let instance = instances.lock().get(client).copied();
            let step = match (change, instance) {
                (memory::driver::Change::Stored, None) if *client == producer => Step::Published,
                (memory::driver::Change::Stored, None) if entry.kind != QueueKind::DeadLetters => {
                    Step::Replayed
                }
                (memory::driver::Change::Stored, Some(_)) => Step::Copied(entry.kind),
                (memory::driver::Change::Delivered(_), Some(_)) => {
                    Step::Delivered { is_repeat: !delivered.insert(entry.position) }
                }
                (memory::driver::Change::Acknowledged(settled), Some(_)) => Step::Acknowledged(*settled),
                (memory::driver::Change::Released(_) | memory::driver::Change::Requeued, Some(_)) => {
                    Step::Returned
                }
                _ => return,
            };
            if let Some(number) = number_of(&entry.message) {
                recorder.record(instance, Kind::Message(number, step));
            }
        });
    }

    fn observe_database(&self, scenario: Arc<Scenario>, recorder: Arc<Recorder>) {
        let instances = Arc::clone(&self.database_clients);
        self.database.set_observer(move |client, change| {
            let instance = instances.lock().get(&client).copied();
            let (id, step) = match change {
                Change::Write { ref value } if let Some(id) = value.strip_prefix(PREPARED) => {
                    (id.to_owned(), Step::Prepared)
                }
                Change::Write { value } => (value, Step::Applied),
                Change::WriteLost { value, timed_out } => (value, Step::WriteLost { timed_out }),
                Change::Pruned { id } => (id, Step::Pruned),
                Change::FailureCounted { id, count } => (id, Step::AttemptSpent(count)),
                Change::StartsChanged { id, count } => (id, Step::StartsChanged(count)),
                Change::Stored { id, .. } if instance.is_none() => (id, Step::Replayed),
                Change::Stored { id, state, .. } => (id, Step::Stored(state)),
                Change::Provisional { id } => (id, Step::Provisional),
                Change::Kept { id } => (id, Step::Kept),
                Change::AutoReplayed { id } => (id, Step::AutoReplayed),
                Change::Removed { id } => (id, Step::RowRemoved),
                Change::LeaseAcquired { id, is_takeover } => (id, Step::LeaseAcquired { is_takeover }),
                Change::Record { .. } => return,
            };
            let Ok(number) = id.parse() else { return };
            // The consumer fails such a message without asking the handler, so only its attempt shows that.
            let is_left = scenario.traffic.is_of_new_type(number)
                && instance.is_some_and(|it| recorder.leaves_new_type(it));
            if is_left && matches!(step, Step::AttemptSpent(_)) {
                recorder.record(instance, Kind::Message(number, Step::DecodingFailed));
            }
            recorder.record(instance, Kind::Message(number, step));
        });
    }

    fn intercept_statements(&self, recorder: Arc<Recorder>, max_latency: Duration) {
        let loses_next = Arc::clone(&self.loses_next_statement);
        self.database.set_interceptor(move |Statement { commits, .. }| {
            let random = || recorder.random();
            // Most statements are the polls of idle instances, where latency would cost two timers and change nothing.
            let is_idle = recorder.idle_for() > max_latency * BUSY_ROUND_TRIPS;
            let latency =
                if is_idle { Duration::ZERO } else { max_latency * random().random_range(1..=4) / 4 };
            let loss = if loses_next.swap(false, Ordering::Relaxed) {
                Some(Loss::Request)
            } else if recorder.is_active(Fault::LossyDatabase)
                && random().random_bool(if commits { 0.2 } else { 0.03 })
            {
                Some(if random().random() { Loss::Request } else { Loss::Response })
            } else {
                None
            };
            if commits && loss.is_some() {
                recorder.record(RUNNING.get(), Kind::UnansweredCommit);
            }
            Reply { latency, loss }
        });
    }
}
