//! A database outage under load: consumption pauses, no attempt is spent, nothing busy-loops, and everything is applied
//! after recovery.
//!
//! It runs on every broker, for seconds in the tests and for two minutes in `cargo xtask soak --outage`.

pub(crate) mod consumer;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::{Destination, Message, Publisher};
use async_trait::async_trait;
use tokio::time::{Instant, sleep};

use crate::database::Database;
use crate::driver::postgres::Postgres;
use crate::driver::{Driver, Soak};
use crate::products::{self, Product};
use crate::until::{TIMEOUT, until};
use crate::{load, unique_suffix};
use consumer::{LANES, PREFETCH, Status};

/// CPU use is checked only for outages of at least this length, where other load averages out.
const LONG: Duration = Duration::from_secs(60);
/// Each status request costs the consumer CPU time.
const STATUS_EVERY: Duration = Duration::from_millis(200);
const BATCH: usize = 5;

/// How a connection attempt fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The server is down, and something like a load balancer accepts connections and drops them.
    Dropped,
    /// The port is closed.
    Refused,
    /// The server is running again but rejects connections.
    Denied,
}

struct Outage {
    driver: Arc<Driver>,
    /// The minimum length of the outage. It also lasts until all checks are done.
    downtime: Duration,
    postgres: Postgres,
    db: Database,
    publisher: Box<dyn Publisher>,
    to: Destination,
    published: AtomicUsize,
}

/// The broker is the shared one.
pub(crate) async fn start(driver: Arc<Driver>, product: Product, downtime: Duration) -> Box<dyn Soak> {
    let name = format!("outage-{}", unique_suffix());
    let (url, subscription) = (product.url(&name), consumer::subscription(&name));
    let broker = products::connect(&url)
        .await
        .unwrap_or_else(|error| panic!("{error}\nStart the broker with `cargo xtask services up`"));
    broker.declare(&subscription).await.expect("a new source");
    let publisher = broker.publisher().await.expect("a publisher");
    let postgres = Postgres::start().await;
    let (db, to) = (postgres.schema("outage").await, product.destination(&subscription));
    let args = [consumer::MODE, &postgres.proxied_url(&db), db.schema(), &url, &name];
    driver.fleet.add("consumer".to_owned(), &args);
    Box::new(Outage { driver, downtime, postgres, db, publisher, to, published: 0.into() })
}

#[async_trait]
impl Soak for Outage {
    async fn publish(&self) {
        let first = self.published();
        let messages = (first..first + BATCH).map(|number| Message::new("{}").with_id(load::id(number)));
        products::publish(&*self.publisher, &self.to, messages).await;
        self.published.store(first + BATCH, Ordering::SeqCst);
    }

    async fn inject(&self) {
        self.until("messages are applied", |now| now.handler_calls > 0 && now.not_ready.is_empty()).await;
        self.postgres.node.call(|node| node.kill()).await;
        let (since, connection_attempts, killed) =
            (Instant::now(), self.connection_attempts(), self.status().await);
        let paused = self.until("consumption pauses", Status::is_paused).await;
        for phase in [Phase::Dropped, Phase::Refused, Phase::Denied] {
            self.enter(phase).await;
            let end = Instant::now() + self.downtime / 3;
            let (published, tried) = (self.published(), self.connection_attempts());
            let is_seen = || {
                // A closed port cannot count attempts.
                let is_tried = phase == Phase::Refused || self.connection_attempts() >= tried + 3;
                Instant::now() >= end && self.published() >= published + 50 && is_tried
            };
            let deadline = Instant::now() + self.downtime + TIMEOUT;
            while !is_seen() {
                assert!(Instant::now() < deadline, "{phase:?}: publishing or reconnecting has stopped");
                let now = self.status().await;
                assert!(
                    now.is_paused(),
                    "{phase:?}: the consumer reports the database as available: {now:?}"
                );
                // A lane may have been between its claim and its handler.
                assert!(
                    now.handler_calls <= killed.handler_calls + LANES,
                    "{phase:?}: handlers ran: {killed:?}, {now:?}"
                );
                // Prefetched deliveries are lost when the broker connection ends, which may happen twice on a busy machine.
                // A consumer that kept releasing them for redelivery would exceed this bound.
                let finished = now.finished - paused.finished;
                assert!(
                    finished <= 3 * u64::from(PREFETCH),
                    "{phase:?}: deliveries are being redelivered in a loop: {paused:?}, {now:?}"
                );
            }
        }
        let (took, connection_attempts, last) =
            (since.elapsed(), self.connection_attempts() - connection_attempts, self.status().await);
        self.allow_connections(true).await;
        let used = last.cpu - killed.cpu;
        self.driver
            .log(format!("{took:.1?}, {connection_attempts} connection attempts, {used:.1?} of CPU time"));
        // Per lane, ten attempts while the backoff grows and then at most one in 2.5 s, doubled for margin.
        let limit = LANES * (20 + took.as_secs());
        assert!(
            connection_attempts <= limit,
            "{connection_attempts} connection attempts within {took:?}; the limit is {limit}"
        );
        assert!(took < LONG || used < took / 10, "{used:?} of CPU time within {took:?}");
        self.until("the consumer is ready again", |now| now.not_ready.is_empty()).await;
    }

    async fn drain(&self) {
        self.db.expect_one_effect_each(&Vec::from_iter((0..self.published()).map(load::id)), TIMEOUT).await;
        self.status().await;
    }

    async fn verdict(&self) -> String {
        self.db.assert_no_failed_attempts().await;
        format!("{} messages applied once", self.published())
    }
}

impl Outage {
    fn published(&self) -> usize {
        self.published.load(Ordering::SeqCst)
    }

    /// Connections that the consumer opened, or tried to.
    fn connection_attempts(&self) -> u64 {
        self.postgres.proxy.counts().connections
    }

    async fn enter(&self, phase: Phase) {
        match phase {
            Phase::Dropped => {}
            Phase::Refused => self.postgres.proxy.refuse(),
            Phase::Denied => {
                self.postgres.node.call(|node| node.start_again()).await;
                self.allow_connections(false).await;
                self.postgres.proxy.accept().expect("the port is still free");
            }
        }
    }

    async fn allow_connections(&self, is_allowed: bool) {
        // A session cannot disallow connections to its own database.
        let admin = self.db.with(|server| server.database("postgres"));
        admin.run(&format!("ALTER DATABASE aftercommit ALLOW_CONNECTIONS {is_allowed}")).await;
    }

    /// Waits briefly and requests the status. Asserts that the consumer is alive and that no message has failed.
    async fn status(&self) -> Status {
        sleep(STATUS_EVERY).await;
        let status: Status = serde_json::from_str(&self.driver.fleet.request(0).await).expect("a status");
        assert!(status.alive, "the consumer is not alive: {status:?}");
        assert!(status.failed == 0, "messages failed: {status:?}");
        status
    }

    async fn until(&self, what: &str, is_met: fn(&Status) -> bool) -> Status {
        let poll = || async {
            let status = self.status().await;
            if is_met(&status) { Ok(status) } else { Err(format!("{status:?}")) }
        };
        until(what, TIMEOUT, poll).await
    }
}
