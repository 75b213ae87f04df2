//! Deploys, scaling, kills, one slow key, an outage, a pause and pruning, with a backlog that holds duplicates.
//!
//! The database is killed once. The broker does not fail, unless it is PostgreSQL, whose crash undoes the latest acknowledgements.
//!
//! Every message must have one effect, in the order of its key, every partition must make progress after each step, no instance may
//! publish a message, and the inbox must end empty. With failures in the database, some handlers also fail once and block their key.

mod backlog;
mod broker;
mod database;
pub(crate) mod instance;
mod instances;
mod schedule;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use aftercommit_conformance::driver::proxy::Trigger;
use aftercommit_core::ConsumerName;
use async_trait::async_trait;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::CONSUMER;
use crate::driver::{Driver, Soak};
use crate::until::until;
use backlog::Backlog;
pub(crate) use broker::OrderedBroker;
pub(crate) use database::DatabaseKind;
use database::PrivateDatabase;
use instances::Instances;
use schedule::Step;

/// How long a partition may take to show progress, including a rebalance.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a key in the failure table stays leased after a kill.
const KEY_TAKEOVER: Duration = Duration::from_secs(10);
/// Progress is this many messages. A partition that moves only as fast as the slow key does not reach it in time.
const PROGRESS: usize = 15;
/// After this many messages of the slow key, its backlog has had time to fill the prefetch.
const SLOW_MESSAGES: usize = 4;
const OUTAGE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The handlers mostly wait, so several seeds share the broker.
pub(crate) const CONCURRENT_SEEDS: usize = 5;

const STORED: &str = "SELECT count(*) FROM inbox_failures";

/// Each seed has its own source and database server, and its own broker if it crashes that.
pub(crate) async fn start(
    driver: Arc<Driver>,
    broker: Arc<OrderedBroker>,
    database: DatabaseKind,
    seed: u64,
) -> Box<dyn Soak> {
    let broker = if broker.can_crash() { Arc::new(broker.another().await) } else { broker };
    let (source, db) = (format!("orders-{seed}"), PrivateDatabase::start(database).await);
    let mut backlog = Backlog::new(&broker, &source, db.clone()).await;
    while backlog.refill().await {}
    let published = broker.detect_publish(&backlog.body);
    let storage = if broker.stores_failures() { instance::IN_DATABASE } else { "broker" };
    let [url, schema] = db.location();
    let arguments = [instance::MODE, storage, &url, &schema, &broker.instance_url, &source];
    let instances = Instances::start(Arc::clone(&driver), &arguments).await;
    let run =
        Run { driver: Arc::clone(&driver), broker, db: db.clone(), backlog, instances, has_slow_key: false };
    Box::new(Operations { driver, seed, source, db, published, run: Mutex::new(run) })
}

struct Operations {
    driver: Arc<Driver>,
    seed: u64,
    source: String,
    db: PrivateDatabase,
    /// Fires when an instance publishes a message.
    published: Trigger,
    run: Mutex<Run>,
}

#[async_trait]
impl Soak for Operations {
    async fn inject(&self) {
        let (mut run, name) = (self.run.lock().await, &self.driver.name);
        run.expect_progress(PROGRESS_TIMEOUT).await;
        for step in schedule::steps(self.seed, run.broker.can_crash()) {
            run.apply(step).await;
            assert!(!self.published.has_fired(), "{name}: an instance published a message in {step:?}");
        }
    }

    async fn drain(&self) {
        instance::remove_delays(&self.db).await;
        let total = self.run.lock().await.backlog.total();
        let applied = || async {
            let mut run = self.run.lock().await;
            run.backlog.read_effects().await;
            Some(run.backlog.applied.iter().sum())
        };
        let drained = self.driver.drain(total, PROGRESS_TIMEOUT, applied).await;
        let run = self.run.lock().await;
        if let Err(stall) = drained {
            self.driver.log(stall);
            self.driver.assert_no_findings(&run.backlog.lost_or_duplicated());
        }
        self.until_zero("the failure table is empty", PROGRESS_TIMEOUT, STORED).await;
        // Before pruning deletes them.
        if run.broker.stores_failures() {
            let failed = instance::take_planned_failures(&self.db).await;
            assert!(failed > 0, "{}: no handler failed", self.driver.name);
            self.driver.log(format!("{failed} messages were retried from the database"));
        }
        self.db.assert_no_failed_attempts().await;
        let records = "SELECT count(*) FROM inbox_messages";
        self.until_zero("the inbox is pruned", 4 * instance::RETENTION, records).await;
    }

    async fn verdict(&self) -> String {
        let (mut run, name) = (self.run.lock().await, &self.driver.name);
        run.backlog.read_effects().await;
        self.driver.assert_no_findings(&[run.backlog.lost_or_duplicated(), run.backlog.reordered()].concat());
        assert_eq!(self.db.number(STORED).await, 0, "{name}: rows remain in the failure table");
        assert!(!self.published.has_fired(), "{name}: an instance published a message");
        run.broker.check_detection(&self.source, &run.backlog.body, &self.published).await;
        format!("{} messages applied once and in order", run.backlog.total())
    }
}

impl Operations {
    async fn until_zero(&self, what: &str, limit: Duration, sql: &str) {
        let poll = || async {
            let rows = self.db.number(sql).await;
            if rows == 0 { Ok(()) } else { Err(format!("{rows} rows")) }
        };
        self.driver.until(what, limit, poll).await;
    }
}

/// What the steps change.
struct Run {
    driver: Arc<Driver>,
    broker: Arc<OrderedBroker>,
    db: PrivateDatabase,
    backlog: Backlog,
    instances: Instances,
    has_slow_key: bool,
}

impl Run {
    async fn apply(&mut self, step: Step) {
        let (began, mut timeout) = (Instant::now(), PROGRESS_TIMEOUT);
        let takeover = if self.broker.stores_failures() { KEY_TAKEOVER } else { Duration::ZERO };
        self.backlog.resend().await;
        match step {
            Step::Outage => self.outage().await,
            Step::Pause => self.pause().await,
            Step::Deploy { surge } => self.instances.deploy(surge).await,
            Step::Scale { to, pick } => self.instances.scale(to, pick).await,
            Step::Kill => {
                self.instances.kill(&self.backlog.latest_instance).await;
                timeout += self.broker.failure_detection().max(takeover);
            }
            Step::KillDatabase => {
                self.kill_database().await;
                timeout += takeover;
            }
            Step::CrashBroker => {
                self.crash_broker().await;
                timeout += self.broker.failure_detection();
            }
            Step::SlowKey(is_slow) => {
                self.has_slow_key = is_slow;
                instance::set_slow_key(&self.db, is_slow).await;
                self.backlog.read_effects().await;
                let wanted = self.backlog.applied_of_slow_key + SLOW_MESSAGES;
                self.wait(2 * timeout, |backlog| {
                    Vec::from_iter((backlog.applied_of_slow_key < wanted).then_some(0))
                })
                .await;
            }
        }
        let took = began.elapsed();
        self.expect_progress(timeout).await;
        self.driver.log(format!("{step:?} took {took:.1?}; progress after {:.1?}", began.elapsed() - took));
        self.driver.assert_no_findings(&self.backlog.reordered());
    }

    async fn outage(&self) {
        instance::set_outage(&self.db, true).await;
        let end = Instant::now() + OUTAGE;
        until("the outage is reported", 2 * OUTAGE, || async {
            let health = self.instances.health().concat();
            (Instant::now() >= end && health.contains(instance::PLANNED)).then_some(()).ok_or(health)
        })
        .await;
        instance::set_outage(&self.db, false).await;
    }

    async fn kill_database(&self) {
        self.db.kill().await;
        until("an instance reports that the database is unavailable", PROGRESS_TIMEOUT, || async {
            let health = self.instances.health();
            health.iter().any(|health| health != instance::READY).then_some(()).ok_or(health.concat())
        })
        .await;
        self.db.start_again().await;
    }

    /// A publish would flush the acknowledgements, so there is none while the instances apply some more messages.
    async fn crash_broker(&mut self) {
        let deadline = Instant::now() + PROGRESS_TIMEOUT;
        let mut applied = 0;
        self.backlog.read_effects().await;
        while applied < PROGRESS && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            applied += self.backlog.read_effects().await;
        }
        let undone = self.broker.crash().await;
        self.driver.log(format!("the crash undid at least {undone} acknowledgements"));
    }

    async fn pause(&mut self) {
        const PAUSED: &str = "SELECT count(*) FROM inbox_instances WHERE state = 'paused'";
        let (control, consumer) = (self.db.control(), ConsumerName::new(CONSUMER).expect("a name"));
        control.pause(&consumer, "soak").await.expect("a pause");
        until("every instance is paused", PROGRESS_TIMEOUT, || async {
            let paused = self.db.number(PAUSED).await;
            (paused.try_into() == Ok(self.instances.health().len()))
                .then_some(())
                .ok_or(format!("{paused} are"))
        })
        .await;
        self.backlog.read_effects().await;
        self.instances.deploy(false).await;
        assert_eq!(self.backlog.read_effects().await, 0, "{}: effects during the pause", self.driver.name);
        control.resume(&consumer).await.expect("a resume");
    }

    /// Nothing is unavailable, so a stall is a violation whatever the instances' health reports.
    async fn expect_progress(&mut self, timeout: Duration) {
        self.backlog.read_effects().await;
        let is_slow =
            |partition| self.has_slow_key && (partition == 0 || !self.broker.has_numbered_partitions());
        let applied = self.backlog.applied.iter().enumerate();
        let wanted: Vec<_> =
            applied.map(|(partition, count)| count + if is_slow(partition) { 2 } else { PROGRESS }).collect();
        self.wait(timeout, |backlog| {
            (0..wanted.len()).filter(|&at| backlog.applied[at] < wanted[at]).collect()
        })
        .await;
    }

    /// Keeps the backlog full until `pending` returns no partition.
    async fn wait(&mut self, timeout: Duration, pending: impl Fn(&Backlog) -> Vec<usize>) {
        let (deadline, before) = (Instant::now() + timeout, self.backlog.applied.clone());
        while !pending(&self.backlog).is_empty() {
            assert!(
                Instant::now() < deadline,
                "{}: partitions {:?} stalled for {timeout:?}: applied {before:?}, then {:?}; health: {:?}",
                self.driver.name,
                pending(&self.backlog),
                self.backlog.applied,
                self.instances.health(),
            );
            self.driver.fleet.check_running();
            // Bounded, so that a slow publisher does not extend the deadline.
            let next_poll = Instant::now() + POLL_INTERVAL;
            while Instant::now() < next_poll && self.backlog.refill().await {}
            sleep_until(next_poll).await;
            self.backlog.read_effects().await;
        }
    }
}
