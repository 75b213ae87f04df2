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

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use test_servers::services::postgres::Shutdown::Immediate;

use super::foreign::Producer;
use super::{Consumers, Profile, Subject, position_of};
use crate::checks::arrivals::Arrivals;
use crate::checks::history::Finding;
use crate::database::Database;
use crate::driver::chaos::Fault::{
    Freeze, JoinOrLeave, Kill, KillBroker, KillPostgres, Outage, Partition, StopBroker, StopPostgres, Unload,
};
use crate::driver::chaos::{FaultSchedule, NETWORK};
use crate::driver::servers::Servers;
use crate::load;
use crate::until::{TIMEOUT, until};

pub(super) const TOPIC: &str = "soak.orders";
const FLUSH_TIMEOUT: Duration = Duration::from_secs(180);

struct Pulsar {
    producer: Producer,
    /// The messages that have a receipt.
    reported: Arc<Mutex<BTreeSet<usize>>>,
}

pub(super) fn profile(servers: &Servers, is_long: bool) -> Profile {
    let reported = Arc::new(Mutex::new(BTreeSet::new()));
    let shared = Arc::clone(&reported);
    let report = move |line: &str| {
        let number = load::number(line).unwrap_or_else(|| panic!("not a report: {line}"));
        shared.lock().expect("no panic").insert(number);
    };
    let (direct, _) = servers.broker.url.split_once('?').expect("a query");
    let producer = Producer::start("produce_pulsar.py", [direct, TOPIC], FLUSH_TIMEOUT, report);

    let [broker, admin] = [0, 1].map(|number| servers.broker.proxies[number].addr());
    let url = format!(
        "pulsar://{broker}?admin=http://{admin}&subscription_type=key_shared&probe=500&close_within=20000&partitions_refresh=5000"
    );
    let slow: &[_] = if is_long { &[Outage, Partition] } else { &[] };
    let schedule = FaultSchedule {
        small: [&[Kill; 3][..], &[Freeze; 2], &[JoinOrLeave; 3], &NETWORK, &[Unload]].concat(),
        large: [&[StopBroker, KillBroker, StopPostgres(Immediate), KillPostgres][..], slow].concat(),
        large_interval: if is_long { 12_000..25_000 } else { 3000..6000 },
        frozen: 4000..6500,
        // After a start or a disconnect, a member needs dozens of requests before it consumes.
        small_interval: if is_long { 2000..6000 } else { 200..1200 },
    };
    let subject = Box::new(Pulsar { producer, reported });
    Profile { subject, members: vec![url; 3], schedule, batch: 40, max_backlog: 4000 }
}

/// The sequence in which a message is ordered: its key within its partition. A position ends with the partition and, in
/// a batch, the batch index.
fn sequence(key: &str, position: &str) -> String {
    format!("{key} in partition {}", position.split(':').nth(2).expect("a Pulsar position"))
}

#[async_trait]
impl Subject for Pulsar {
    async fn publish(&self, numbers: Range<usize>) {
        self.producer.send(&load::lines(numbers)).await;
    }

    async fn flush(&self) {
        self.producer.flush().await;
    }

    async fn findings(&self, soak: &Consumers) -> Vec<Finding> {
        // Any message that the members left unacknowledged would remain in the backlog.
        until("the backlog stays empty after shutdown", TIMEOUT, || soak.servers.is_drained()).await;
        let (mut findings, arrivals) = (Vec::new(), Arrivals::read(soak.driver.fleet.logs()));
        for finding in soak.ordering_findings(sequence).await {
            if explained_by_delivery_order(&soak.db, &arrivals, &finding).await {
                soak.driver.log(format!("explained by the broker's delivery order: {finding}"));
            } else {
                findings.push(finding);
            }
        }
        let reported = self.reported.lock().expect("no panic");
        findings.extend((0..soak.published()).filter(|it| !reported.contains(it)).map(Finding::Unchecked));
        findings
    }
}

/// Whether the order of two effects is that in which the broker sent their messages.
async fn explained_by_delivery_order(db: &Database, arrivals: &Arrivals, finding: &Finding) -> bool {
    let Finding::Reordered { first, then, .. } = finding else { return false };
    let (later, earlier) = (db.note(&load::id(*first)).await, db.note(&load::id(*then)).await);
    let (process, later) = later.split_once(' ').expect("a process id and a position");
    let process = process.parse().expect("a process id");
    arrivals.overtook(process, later, position_of(&earlier))
}
