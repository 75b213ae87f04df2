//! Pulsar: a Key_Shared subscription with two permanent members and an optional one on six partitions, fed by an
//! independent client that batches by key.
//!
//! **Order.** The effects of each key are written in message order, across all membership changes, because:
//!
//! 1. the producer sends and resends a key's messages in order, so their *first* copies are in order in the key's
//!    partition;
//! 2. a batch contains only one key, which matters because the broker routes an entry by the batch's key;
//! 3. one lane handles a key, one transaction at a time, and acknowledged messages are applied;
//! 4. the broker sends a key to no other member while a connected one holds entries of it, and after a disconnect
//!    redelivers the unacknowledged entries, oldest first. A member has therefore claimed, or found applied, every
//!    earlier unacknowledged message;
//! 5. a claim waits for its holder, so an evicted member that is still running either commits its message or rolls it
//!    back for the next owner.
//!
//! Order can change through retries (retried messages have unique keys here), a producer that batches across keys, or
//! an added partition. A long soak adds one, so order is checked per key *within a partition*. Resetting the
//! subscription is harmless, because duplicates are not applied.
//!
//! **Point 4 does not always hold** (Pulsar 4.2): during membership changes, the broker sometimes sends a message
//! before an earlier unsettled one of its key. `foreign/pulsar_key_order.py` reproduces this without aftercommit.
//! Members therefore log their deliveries, and a violation that the broker's order explains is printed but does not
//! fail the soak.
//!
//! A killed broker loses acknowledgements and redelivers those messages, so the subscription's position is not checked
//! during the run. At the end its backlog must be empty, before and after the members stop.

mod producer;
mod server;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Broker, Subscription};
use aftercommit_pulsar::Config;
use async_trait::async_trait;
use xtask::services::postgres::Shutdown;
use xtask::services::pulsar::Backlog;

use super::chaos::Fault;
use super::checks::arrivals::Arrivals;
use super::checks::history::Finding;
use super::foreign::Producer;
use super::servers::Server;
use super::subject::{FaultSchedule, Member, Pace, Subject};
use super::{CONSUMER, dead_letters, load, verdict};
use crate::database::Database;
use crate::until::{TIMEOUT, until};
use producer::Reported;
use server::PulsarServer;

const TOPIC: &str = "soak.orders";
const PARTITIONS: u32 = 6;

const SMALL: [Fault; 13] = [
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
    Fault::Unload,
];
/// Short soaks use only the first [`SHORT`].
const LARGE: [Fault; 6] = [
    Fault::StopBroker,
    Fault::KillBroker,
    Fault::StopPostgres(Shutdown::Immediate),
    Fault::KillPostgres,
    Fault::Outage,
    Fault::Partition,
];
const SHORT: usize = 4;

pub(super) struct Pulsar {
    server: Arc<PulsarServer>,
    broker: Arc<dyn Broker>,
    subscription: Subscription,
    producer: Producer,
    reported: Reported,
    is_long: bool,
}

/// The sequence in which a message is ordered: its key within its partition. A position ends with the partition and, in
/// a batch, the batch index.
fn sequence(key: &str, position: &str) -> String {
    format!("{key} in partition {}", position.split(':').nth(2).expect("a Pulsar position"))
}

impl Pulsar {
    pub(super) async fn start(is_long: bool) -> Self {
        let server = Arc::new(PulsarServer::start().await);
        let node = &server.node;
        // A broker that has just started is slow to create topics.
        let url =
            format!("{}&partitions={PARTITIONS}&connect_timeout=60000&request_timeout=60000", node.url());
        let broker = aftercommit_pulsar::connect(Config::new(&url).expect("a Pulsar URL")).await;
        let broker = broker.unwrap_or_else(|error| panic!("{error}"));
        let subscription = Subscription::new(CONSUMER, TOPIC).expect("valid names");
        broker.declare(&subscription).await.expect("new topics");
        let reported = Reported::default();
        let producer = producer::start(&format!("pulsar://127.0.0.1:{}", node.port()), TOPIC, &reported);
        Self { server, broker, subscription, producer, reported, is_long }
    }
}

#[async_trait]
impl Subject for Pulsar {
    fn schedule(&self) -> FaultSchedule {
        let large = if self.is_long { &LARGE[..] } else { &LARGE[..SHORT] };
        let large_interval = if self.is_long { 12_000..25_000 } else { 3000..6000 };
        // After a start or a disconnect, a member needs dozens of requests before it consumes.
        let small_interval = if self.is_long { 2000..6000 } else { 200..1200 };
        FaultSchedule { small: &SMALL, large, large_interval, frozen: 4000..6500, small_interval }
    }

    fn server(&self) -> Arc<dyn Server> {
        Arc::clone(&self.server) as _
    }

    fn members(&self) -> Vec<Member> {
        let [broker, admin] = self.server.proxies.each_ref().map(Proxy::addr);
        let url = format!(
            "pulsar://{broker}?admin=http://{admin}&subscription_type=key_shared&probe=500&close_within=20000&partitions_refresh=5000"
        );
        (0..3).map(|_| Member { url: url.clone(), source: TOPIC.to_owned() }).collect()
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

    async fn is_drained(&self) -> Result<(), String> {
        let left = self.server.operate(|operator| operator.backlog(TOPIC, CONSUMER)).await;
        match left.map_err(|error| error.to_string())? {
            Backlog { entries: 0, unacked: 0 } => Ok(()),
            left => Err(format!("{left:?}")),
        }
    }

    async fn dead_letters(&self) -> Vec<(String, BTreeSet<String>)> {
        let dead = self.broker.dead_letter(&self.subscription).name;
        let depth = until("the number of dead letters", TIMEOUT, || async {
            let topic = dead.clone();
            let found = self.server.operate(move |operator| operator.backlog(&topic, CONSUMER)).await;
            found.map_err(|error| error.to_string())
        });
        let depth = usize::try_from(depth.await.entries).expect("a small count");
        vec![(dead, dead_letters::read(&*self.broker, &self.subscription, depth).await)]
    }

    async fn findings(&self, db: &Database, published: usize, logs: &Path) -> Vec<Finding> {
        // Any message that the members left unacknowledged would remain in the backlog.
        until("the backlog stays empty after shutdown", TIMEOUT, || self.is_drained()).await;
        let (mut findings, arrivals) = (Vec::new(), Arrivals::read(logs));
        for finding in verdict::ordering_findings(db, published, sequence).await {
            if explained_by_delivery_order(db, &arrivals, &finding).await {
                println!("soak: explained by the broker's delivery order: {finding}");
            } else {
                findings.push(finding);
            }
        }
        findings.extend(self.reported.missing(published).into_iter().map(Finding::Unchecked));
        findings
    }
}

/// Whether the order of two effects is that in which the broker sent their messages.
async fn explained_by_delivery_order(db: &Database, arrivals: &Arrivals, finding: &Finding) -> bool {
    let Finding::Reordered { first, then, .. } = finding else { return false };
    let (later, earlier) = (db.note(&load::id(*first)).await, db.note(&load::id(*then)).await);
    let (process, later) = later.split_once(' ').expect("a process id and a position");
    let process = process.parse().expect("a process id");
    arrivals.overtook(process, later, verdict::position_of(&earlier))
}
