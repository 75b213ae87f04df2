//! The fixture: a database, a queue and the final assertions.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Message, RetryPolicy};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::metrics::Metrics;
use aftercommit_end_to_end::node;
use aftercommit_end_to_end::queue::Queue;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, outcomes};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};
use aftercommit_inbox::{Consumer, Handler, Running, metric};
use aftercommit_sql::PgInbox;

pub(crate) struct Fixture {
    pub(crate) db: Database,
    pub(crate) queue: Queue,
}

impl Fixture {
    /// On the PostgreSQL that these tests share.
    pub(crate) async fn new(name: &str) -> Self {
        Self::on(&node::shared_postgres().await.url(), name).await
    }

    pub(crate) async fn on(url: &str, name: &str) -> Self {
        Metrics::install();
        let db = Database::create(url, name).await;
        let queue = Queue::shared(db.schema()).await;
        Self { db, queue }
    }

    /// A proxy for the shared PostgreSQL, and this fixture's database behind it.
    pub(crate) async fn proxied(&self) -> (Proxy, Database) {
        let port = node::shared_postgres().await.port();
        let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).unwrap();
        let db = self.db.with(|server| server.port(proxy.addr().port()));
        (proxy, db)
    }

    /// A consumer on six connections with four lanes and small batches.
    pub(crate) fn consumer(&self, handler: impl Handler<PgInbox>) -> Consumer<PgInbox> {
        self.consumer_on(self.db.inbox(), handler)
    }

    #[expect(clippy::unused_self, reason = "mirrors `consumer`")]
    pub(crate) fn consumer_on(&self, inbox: PgInbox, handler: impl Handler<PgInbox>) -> Consumer<PgInbox> {
        bare(Consumer::new(inbox, handler)).max_batch(10)
    }

    /// A consumer without background queries, so that every COMMIT and every connection is a lane's.
    pub(crate) fn lanes_only(&self, inbox: PgInbox) -> Consumer<PgInbox> {
        self.consumer_on(inbox, inserting_handler()).operator_control(false).lag_every(None)
    }

    pub(crate) async fn start(&self, consumer: Consumer<PgInbox>) -> Running {
        let subscription = self.queue.subscription.clone().with_retry(short_retries());
        consumer.start(self.queue.broker.clone(), subscription).await.unwrap()
    }

    /// How often the consumer saw this database fault.
    pub(crate) fn faults(&self, fault: &str) -> u64 {
        Metrics::read().count(self.queue.consumer(), metric::FAULTS, fault)
    }

    pub(crate) fn outcomes(&self, outcome: &str) -> u64 {
        outcomes(self.queue.consumer(), outcome)
    }

    /// Matching lines in the shared server's log from this fixture's sessions.
    pub(crate) async fn log_lines(&self, what: &str) -> Vec<String> {
        let data = node::shared_postgres().await.sql("SHOW data_directory").unwrap();
        let log = Path::new(data.trim()).parent().unwrap().join("server.log");
        let log = String::from_utf8_lossy(&std::fs::read(log).unwrap()).into_owned();
        assert!(log.contains("LOG:  "), "not a PostgreSQL log");
        let matching = log.lines().filter(|line| line.contains(self.db.schema()) && line.contains(what));
        matching.map(str::to_owned).collect()
    }

    /// Waits until the consumer's health reports the database as up, or as down.
    pub(crate) async fn wait_for_database_health(&self, up: bool, running: &Running) {
        let health = running.health();
        let is_reported = || health.not_ready().iter().any(|issue| issue.part == "database") != up;
        until_true(if up { "ready again" } else { "not ready" }, TIMEOUT, is_reported).await;
    }

    /// Shuts down and asserts one effect per id, an empty queue, no failed attempts and no dead letters.
    pub(crate) async fn finish_clean(&self, running: impl IntoIterator<Item = Running>, ids: &[String]) {
        self.finish(running, ids).await;
        self.db.assert_no_failed_attempts().await;
        self.queue.wait_for_dead_letters(0).await;
    }

    /// Like [`finish_clean`](Self::finish_clean), but allows failed attempts and dead letters.
    pub(crate) async fn finish(&self, running: impl IntoIterator<Item = Running>, ids: &[String]) {
        self.db.expect_one_effect_each(ids, TIMEOUT).await;
        for running in running {
            assert!(running.health().is_alive());
            running.until(async {}).await.unwrap();
        }
        self.queue.wait_until_empty().await;
        self.db.assert_no_idle_transaction().await;
    }
}

/// A retry policy with short delays.
pub(crate) fn short_retries() -> RetryPolicy {
    RetryPolicy::new([100, 100].map(Duration::from_millis)).unwrap()
}

pub(crate) fn ids(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("evt-{n:05}")).collect()
}

pub(crate) fn id(message: &Message) -> &str {
    std::str::from_utf8(message.id.as_deref().unwrap()).unwrap()
}

pub(crate) fn inserting_handler() -> TestHandler {
    TestHandler::new(|_| Step::Apply)
}
