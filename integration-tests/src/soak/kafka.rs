//! Kafka: a group of two permanent members and an optional one on six partitions, fed by an independent client.
//!
//! **Order.** The effects of each key are written in message order, across all membership changes. Within a member, one
//! lane handles a key, one transaction at a time. After a rebalance, the new owner starts at a committed offset, below
//! which everything is applied, and claims each of a key's messages before the next. A claim waits for its holder, so
//! an evicted member that is still running either commits its message or rolls it back for the new owner. Only retried
//! messages may be overtaken, so they have unique keys here.
//!
//! **Committed offset.** At all times, every message below it has an effect. It never decreases, and finally reaches
//! the end.

mod producer;
pub(super) mod server;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aftercommit_core::{Broker, Subscription};
use aftercommit_kafka::Config;
use async_trait::async_trait;
use tokio_util::sync::CancellationToken;
use xtask::services::postgres::Shutdown;

use super::chaos::Fault;
use super::checks::history::{self, Finding};
use super::checks::offsets::OffsetChecker;
use super::foreign::Producer;
use super::servers::Server;
use super::subject::{FaultSchedule, Member, Pace, Subject};
use super::{CONSUMER, dead_letters, load, verdict};
use crate::database::Database;
use crate::until::{TIMEOUT, until};
use server::KafkaServer;

const TOPIC: &str = "soak.orders";
/// The group that aftercommit derives from topic and consumer.
const GROUP: &str = "soak.orders.soak";
const PARTITIONS: usize = 6;

/// Shorter than a freeze, so that a frozen member's partitions are reassigned.
const SESSION: Duration = Duration::from_millis(1500);

const SMALL: [Fault; 12] = [
    Fault::Kill,
    Fault::Kill,
    Fault::Kill,
    Fault::Freeze,
    Fault::Freeze,
    Fault::JoinOrLeave,
    Fault::JoinOrLeave,
    Fault::JoinOrLeave,
    Fault::CutBroker,
    Fault::CutPostgres,
    Fault::EndBackends,
    Fault::Stall,
];
const LARGE: [Fault; 4] =
    [Fault::StopBroker, Fault::KillBroker, Fault::StopPostgres(Shutdown::Immediate), Fault::KillPostgres];

pub(super) struct Kafka {
    server: Arc<KafkaServer>,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    producer: Producer,
    checker: Arc<Mutex<OffsetChecker>>,
    seed: u64,
}

impl Kafka {
    pub(super) async fn start(seed: u64) -> Self {
        let server = Arc::new(KafkaServer::start().await);
        let bootstrap = server.node.bootstrap();
        let url = format!("kafka://{bootstrap}?partitions={PARTITIONS}");
        // This client is used before and after the faults, on a busy machine.
        let config = Config::new(&url)
            .and_then(|config| config.with_request_timeout(TIMEOUT))
            .and_then(|config| config.with_session_timeout(TIMEOUT));
        let broker = aftercommit_kafka::connect(config.expect("a Kafka URL")).await;
        let broker = broker.unwrap_or_else(|error| panic!("{error}"));
        let subscription = Subscription::new(CONSUMER, TOPIC).expect("valid names");
        broker.declare(&subscription).await.expect("new topics");
        let checker = Arc::default();
        let producer = producer::start(&bootstrap, TOPIC, &checker);
        Self { server, broker, subscription, producer, checker, seed }
    }

    async fn committed(&self) -> Option<BTreeMap<i32, i64>> {
        self.server.operate(|operator| operator.committed(GROUP, TOPIC)).await
    }
}

#[async_trait]
impl Subject for Kafka {
    fn schedule(&self) -> FaultSchedule {
        let longer = u64::try_from(SESSION.as_millis()).expect("seconds") + 500;
        let frozen = longer..longer + 2500;
        FaultSchedule {
            small: &SMALL,
            large: &LARGE,
            large_interval: 4000..9000,
            frozen,
            small_interval: 100..1200,
        }
    }

    fn server(&self) -> Arc<dyn Server> {
        Arc::clone(&self.server) as _
    }

    /// The seed chooses the assignor, and whether the optional member is static; of the others, exactly one is. A
    /// static member is sometimes fenced by its own delayed requests, and must rejoin by itself.
    fn members(&self) -> Vec<Member> {
        let assignor = if self.seed.is_multiple_of(2) { "range" } else { "cooperative-sticky" };
        let statics = [true, false, (self.seed / 2).is_multiple_of(2)];
        println!("soak: assignor {assignor}; static members: {statics:?}");
        let member = |(number, is_static): (usize, bool)| {
            let name = if is_static { format!("&group_instance_id=member-{number}") } else { String::new() };
            let url = format!(
                "kafka://{}?assignor={assignor}&session_timeout={}&drain=5000&max_poll_interval=20000{name}",
                self.server.proxy.addr(),
                SESSION.as_millis()
            );
            Member { url, source: TOPIC.to_owned() }
        };
        statics.into_iter().enumerate().map(member).collect()
    }

    fn pace(&self) -> Pace {
        Pace { batch: 40, max_backlog: 4000 }
    }

    async fn publish(&self, numbers: Range<usize>) {
        self.producer.send(&load::lines(numbers)).await;
    }

    async fn flush(&self) {
        self.producer.flush().await;
    }

    async fn watch(&self, db: &Database, stop: CancellationToken) {
        watch::watch(self, db, &stop).await;
    }

    async fn is_drained(&self) -> Result<(), String> {
        self.server.is_drained(GROUP, TOPIC, PARTITIONS).await
    }

    async fn dead_letters(&self) -> Vec<(String, BTreeSet<String>)> {
        let dead = self.broker.dead_letter(&self.subscription).name;
        let depth = until("the dead-letter count", TIMEOUT, || async {
            self.server.depth(&dead).await.ok_or_else(|| "no response".to_owned())
        })
        .await;
        vec![(dead, dead_letters::read(&*self.broker, &self.subscription, depth).await)]
    }

    async fn findings(&self, db: &Database, published: usize, _: &Path) -> Vec<Finding> {
        until("the final offset check", TIMEOUT, || async {
            watch::check(self, db, &mut None)
                .await
                .ok_or_else(|| "the broker or the database is unavailable".to_owned())
        })
        .await;
        let mut findings = verdict::ordering_findings(db, published, |key, _| key.to_owned()).await;
        let checker = self.checker.lock().unwrap_or_else(PoisonError::into_inner);
        findings.extend(checker.left(published));
        findings
    }
}

fn assert_no_findings(findings: &[Finding]) {
    assert!(findings.is_empty(), "guarantee violated: {}", history::summary(findings));
}
