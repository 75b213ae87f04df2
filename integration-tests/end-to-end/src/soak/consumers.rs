//! Minutes of random kills and outages under load.
//!
//! Consumer processes handle a stream of messages, through one proxy to the broker and another to PostgreSQL. Meanwhile
//! processes are killed and frozen, connections cut, and servers restarted and killed. After draining, every published
//! id must have exactly one effect or be a dead letter. Each broker's module adds its own guarantees.

pub(crate) mod consumer;
mod foreign;
mod kafka;
mod pulsar;
mod rabbitmq;
mod rocketmq;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::Subscription;
use async_trait::async_trait;
use tokio_util::sync::CancellationToken;

use crate::checks::history::{self, Finding};
use crate::database::Database;
use crate::driver::broker::Product;
use crate::driver::chaos::{self, FaultSchedule, Plan};
use crate::driver::postgres::{assert_no_idle_transaction_or_deadlock, count};
use crate::driver::servers::Servers;
use crate::driver::{Driver, Soak};
use crate::until::TIMEOUT;
use crate::{CONSUMER, load};

/// Adds the write order, and an index for the watcher. The index is not unique, which would hide duplicate effects.
const EFFECTS: &str = "ALTER TABLE effects ADD COLUMN number bigserial; CREATE INDEX ON effects (message_id)";

/// A broker's part of this soak.
struct Profile {
    subject: Box<dyn Subject>,
    /// The broker URL of each process. They take the sources in turn, and the last one may be stopped and started at random.
    members: Vec<String>,
    schedule: FaultSchedule,
    /// Messages per batch, at ten batches a second.
    batch: usize,
    /// Publishing pauses above this backlog, so that draining takes no longer than the faults.
    max_backlog: usize,
}

/// A broker's producer and its own guarantees.
#[async_trait]
trait Subject: Send + Sync {
    /// Publishes messages, or passes them to a producer process.
    async fn publish(&self, numbers: Range<usize>);

    /// Waits until everything published is confirmed. Not needed if each publish waits for its confirmation.
    async fn flush(&self) {}

    /// Checks broker and database until stopped, and panics if a guarantee is violated.
    async fn watch(&self, _soak: &Consumers, _stop: &CancellationToken) {}

    /// Checks the guarantees at the end.
    async fn findings(&self, _soak: &Consumers) -> Vec<Finding> {
        Vec::new()
    }
}

struct Consumers {
    driver: Arc<Driver>,
    plan: Plan,
    profile: Profile,
    servers: Servers,
    db: Database,
    published: AtomicUsize,
    /// As of the latest progress report.
    applied: AtomicUsize,
}

pub(crate) async fn start(driver: Arc<Driver>, plan: Plan) -> Box<dyn Soak> {
    let sources: &[&str] = match plan.product {
        Product::RabbitMq => &rabbitmq::QUEUES,
        Product::Kafka => &[kafka::TOPIC],
        Product::Pulsar => &[pulsar::TOPIC],
        Product::RocketMq => &[rocketmq::TOPIC],
        Product::PgQueue => &[],
    };
    let subscriptions = Vec::from_iter(
        sources
            .iter()
            .map(|&source| Subscription::new(CONSUMER, source).expect("valid names").failures_at_broker()),
    );
    let servers = Servers::start(plan.product, subscriptions).await;
    let profile = match plan.product {
        Product::RabbitMq => rabbitmq::profile(&servers).await,
        Product::Kafka => kafka::profile(&driver, &servers, plan.seed),
        Product::Pulsar => pulsar::profile(&servers, plan.is_long()),
        Product::RocketMq => rocketmq::profile(&servers).await,
        Product::PgQueue => unreachable!("only the operations soak runs on PostgreSQL's queue"),
    };
    let db = servers.postgres.schema("soak").await;
    db.run(EFFECTS).await;
    for (number, (url, source)) in profile.members.iter().zip(sources.iter().cycle()).enumerate() {
        let args = [consumer::MODE, &servers.postgres.proxied_url(&db), db.schema(), url, CONSUMER, source];
        driver.fleet.add(format!("consumer-{number}"), &args);
    }
    Box::new(Consumers { driver, plan, profile, servers, db, published: 0.into(), applied: 0.into() })
}

#[async_trait]
impl Soak for Consumers {
    async fn publish(&self) {
        let (first, Profile { subject, batch, max_backlog, .. }) = (self.published(), &self.profile);
        // A twentieth of the messages is dead-lettered and never applied.
        if first <= self.applied.load(Ordering::SeqCst) + max_backlog + first / 20 {
            subject.publish(first..first + batch).await;
            self.published.store(first + batch, Ordering::SeqCst);
        }
    }

    async fn watch(&self, stop: &CancellationToken) {
        self.profile.subject.watch(self, stop).await;
    }

    async fn inject(&self) {
        let progress = || async {
            let applied =
                count(&self.db, "effects").await.inspect(|&it| self.applied.store(it, Ordering::SeqCst));
            let applied = applied.map_or("?".to_owned(), |count| count.to_string());
            (Some(self.published()), format!("{} published, {applied} applied", self.published()))
        };
        chaos::inject(&self.driver, &self.servers, self.plan, &self.profile.schedule, progress).await;
    }

    async fn drain(&self) {
        self.profile.subject.flush().await;
        let ids = self.ids(false);
        self.driver.drain(ids.len(), TIMEOUT, || count(&self.db, "effects")).await.expect("all effects");
        self.db.expect_one_effect_each(&ids, TIMEOUT).await;
    }

    async fn is_drained(&self) -> Result<(), String> {
        self.servers.is_drained().await
    }

    async fn verdict(&self) -> String {
        let (applied, wanted) = (self.ids(false), BTreeSet::from_iter(self.ids(true)));
        // The shutdown must not have applied anything twice.
        self.db.expect_one_effect_each(&applied, Duration::from_secs(1)).await;
        assert_no_idle_transaction_or_deadlock(&self.db).await;
        for subscription in &self.servers.subscriptions {
            let (name, dead_letters) = (&subscription.source, self.servers.dead_letters(subscription).await);
            let missing: Vec<_> = wanted.difference(&dead_letters).take(5).collect();
            let extra: Vec<_> = dead_letters.difference(&wanted).take(5).collect();
            assert!(
                missing.is_empty() && extra.is_empty(),
                "{name}: missing dead letters {missing:?}, unexpected {extra:?}"
            );
        }
        let findings = self.profile.subject.findings(self).await;
        for finding in &findings {
            if let Finding::Reordered { first, then, .. } = finding {
                let positions = self.db.positions([*first, *then].map(load::id)).await;
                self.driver.log(format!("{finding}: {positions}"));
            }
        }
        self.driver.assert_no_findings(&findings);
        let (published, applied, dead_letters) = (self.published(), applied.len(), wanted.len());
        assert_eq!(published, applied + dead_letters);
        format!("{published} published = {applied} applied once + {dead_letters} dead-lettered")
    }
}

impl Consumers {
    fn published(&self) -> usize {
        self.published.load(Ordering::SeqCst)
    }

    fn ids(&self, dead_letters: bool) -> Vec<String> {
        load::numbers(self.published(), dead_letters).map(load::id).collect()
    }

    /// Checks that each message has one effect, in order within its sequence. `sequence` maps a key and a position to that
    /// sequence.
    async fn ordering_findings(&self, sequence: fn(&str, &str) -> String) -> Vec<Finding> {
        let mut conn = self.db.connect().await;
        let sql = "SELECT message_id, coalesce(note, '') FROM effects ORDER BY number";
        let rows: Vec<(String, String)> = sqlx::query_as(sql).fetch_all(&mut conn).await.expect("effects");
        let rows: Vec<_> =
            rows.iter().map(|(id, note)| (load::number(id).expect("a soak id"), position_of(note))).collect();
        let effects: Vec<_> = rows.iter().map(|(number, _)| *number).collect();
        let wanted = load::numbers(self.published(), false).collect();
        let mut findings = history::once(&wanted, &effects);
        let sequences =
            rows.iter().map(|(number, position)| (*number, sequence(&load::key(*number), position)));
        findings.extend(history::in_order(sequences));
        findings
    }
}

/// The position in an effect's note.
fn position_of(note: &str) -> &str {
    note.split_once(' ').map_or(note, |(_, position)| position)
}
