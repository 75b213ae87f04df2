//! The inbox file fails under a running consumer: it pauses and reports why, spends no attempt, dead-letters nothing,
//! and applies every message once after recovery.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::driver::chain;
use aftercommit_core::{Broker as _, Destination, Failure, Message, Outgoing, Subscription};
use aftercommit_inbox::{Consumer, Handled, Handler, Outcome, Running};
use aftercommit_sql::SqliteInbox;
use aftercommit_sqlqueue::{Config, SqlQueue};
use async_trait::async_trait;
use sqlx::sqlite::{
    SqliteConnectOptions, SqliteConnection, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous,
};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _};
use tempfile::TempDir;
use test_support::until::{TIMEOUT, until};

const MESSAGES: usize = 20;

/// Effects have no unique key, which would hide a broken inbox. Triggers preserve attempts, which are deleted on
/// success. A counted start is not an attempt.
const TABLES: &str =
    "CREATE TABLE effects (id TEXT NOT NULL, body BLOB); CREATE TABLE spent (id TEXT NOT NULL); \
    CREATE TABLE filler AS SELECT zeroblob(4000000) AS filler; \
    CREATE TRIGGER attempt AFTER INSERT ON inbox_attempts WHEN new.failures > 0
        BEGIN INSERT INTO spent VALUES (new.message_id); END; \
    CREATE TRIGGER another AFTER UPDATE ON inbox_attempts WHEN new.failures > old.failures
        BEGIN INSERT INTO spent VALUES (new.message_id); END";

/// Writes rows so large that the disk has room for the inbox's rows but not for the handler's.
#[derive(Clone, Default)]
struct EffectHandler {
    /// How often the first message was handled.
    calls: Arc<AtomicUsize>,
}

#[async_trait]
impl Handler<SqliteInbox> for EffectHandler {
    async fn handle(&self, db: &mut SqliteConnection, message: &Message) -> Result<Handled, Failure> {
        let id = String::from_utf8_lossy(message.id.as_deref().unwrap_or_default()).into_owned();
        if id == "0" {
            self.calls.fetch_add(1, Ordering::SeqCst);
        }
        let insert = sqlx::query("INSERT INTO effects (id, body) VALUES (?1, zeroblob(50000))").bind(id);
        insert.execute(db).await?;
        Ok(Handled::Applied)
    }
}

struct Fixture {
    folder: TempDir,
    queue: Arc<SqlQueue>,
    subscription: Subscription,
}

impl Fixture {
    async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let queue = SqlQueue::connect(Config::at(folder.path().join("queue.db")).unwrap()).await.unwrap();
        let subscription = Subscription::new("billing", "orders").unwrap().failures_at_broker();
        queue.declare(&subscription).await.unwrap();
        let fixture = Self { folder, queue: Arc::new(queue), subscription };
        fixture.store(1 << 30).migrate().await.unwrap();
        fixture.run(TABLES).await;
        fixture
    }

    fn inbox(&self) -> PathBuf {
        self.folder.path().join("inbox.db")
    }

    /// A store whose file is limited to `pages` pages.
    fn store(&self, pages: u64) -> SqliteInbox {
        let file = SqliteConnectOptions::new()
            .filename(self.inbox())
            .create_if_missing(true)
            .busy_timeout(Duration::from_millis(50))
            .journal_mode(SqliteJournalMode::Wal)
            .synchronous(SqliteSynchronous::Full)
            .pragma("max_page_count", pages.to_string());
        SqliteInbox::new(SqlitePoolOptions::new().connect_lazy_with(file))
    }

    async fn connection(&self) -> SqliteConnection {
        let connection = SqliteConnectOptions::new().filename(self.inbox()).busy_timeout(TIMEOUT);
        connection.connect().await.unwrap()
    }

    async fn run(&self, sql: &str) {
        let mut connection = self.connection().await;
        sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut connection).await.unwrap();
        connection.close().await.unwrap();
    }

    async fn number(&self, sql: &'static str) -> usize {
        let found: i64 = sqlx::query_scalar(sql).fetch_one(&mut self.connection().await).await.unwrap();
        usize::try_from(found).unwrap()
    }

    async fn start(&self, store: SqliteInbox) -> Running {
        self.start_with(store, EffectHandler::default()).await
    }

    async fn start_with(&self, store: SqliteInbox, handler: EffectHandler) -> Running {
        let broker = Arc::clone(&self.queue);
        bare(Consumer::new(store, handler)).start(broker, self.subscription.clone()).await.unwrap()
    }

    async fn publish(&self) {
        let publisher = self.queue.publisher().await.unwrap();
        let to = Destination::new("").with_routing_key("orders");
        for number in 0..MESSAGES {
            let message = Message::new("x").with_id(number.to_string());
            publisher.publish(Outgoing::new(to.clone(), message)).await.unwrap();
        }
    }

    async fn depth(&self) -> u64 {
        self.queue.depth("orders").await.unwrap().total()
    }

    /// Waits until everything is applied, and checks that no attempt was counted and nothing was dead-lettered.
    async fn assert_recovers(&self, running: Running) {
        until("the queue is empty", TIMEOUT, async || self.depth().await == 0).await;
        running.shut_down();
        running.ended().await.unwrap();
        assert_eq!(self.number("SELECT count(*) FROM effects").await, MESSAGES);
        assert_eq!(self.number("SELECT count(DISTINCT id) FROM effects").await, MESSAGES);
        assert_eq!(self.number("SELECT count(*) FROM spent").await, 0, "retry attempts were counted");
        assert_eq!(self.queue.depth("orders.billing.dead").await.unwrap().total(), 0, "dead letters");
    }
}

/// Waits until consumption has paused with these words in the reason.
async fn until_reported(running: &Running, words: &[&str]) {
    let health = running.health();
    until(&format!("health reports {words:?}"), TIMEOUT, async || {
        let problems = health.not_ready();
        let database_problems = problems.iter().filter(|problem| problem.part == "database");
        database_problems
            .map(|problem| &problem.reason)
            .any(|reason| words.iter().all(|word| reason.contains(word)))
    })
    .await;
}

#[tokio::test]
async fn consumer_recovers_from_a_full_disk() {
    let fixture = Fixture::new().await;
    let pages = fixture.number("PRAGMA page_count").await;
    let handler = EffectHandler::default();
    let store = fixture.store(u64::try_from(pages).unwrap() + 8);
    let running = fixture.start_with(store, handler.clone()).await;
    fixture.publish().await;
    until_reported(&running, &["disk is full"]).await;
    // More often than the limit for a handler that breaks its connection every time.
    until("the handler has been retried", TIMEOUT, async || handler.calls.load(Ordering::SeqCst) >= 9).await;
    until_reported(&running, &["disk is full"]).await;
    assert_eq!(fixture.number("SELECT count(*) FROM effects").await, 0);
    fixture.run("DELETE FROM filler").await;
    fixture.assert_recovers(running).await;
}

#[tokio::test]
async fn consumer_recovers_from_a_missing_table() {
    let fixture = Fixture::new().await;
    let running = fixture.start(fixture.store(1 << 30)).await;
    fixture.run("ALTER TABLE inbox_messages RENAME TO gone").await;
    fixture.publish().await;
    until_reported(&running, &["inbox.db", "tables"]).await;
    fixture.run("ALTER TABLE gone RENAME TO inbox_messages").await;
    fixture.assert_recovers(running).await;
}

#[tokio::test]
async fn consumer_recovers_from_a_moved_file() {
    let fixture = Fixture::new().await;
    let running = fixture.start(fixture.store(1 << 30)).await;
    let moved = fixture.folder.path().join("moved.db");
    fs::rename(fixture.inbox(), &moved).unwrap();
    fixture.publish().await;
    until_reported(&running, &["inbox.db", "moved, deleted or replaced"]).await;
    fs::rename(&moved, fixture.inbox()).unwrap();
    fixture.assert_recovers(running).await;
}

/// Longer than the busy timeout: waiting messages are retried, and finally held for a second.
#[tokio::test]
async fn consumer_recovers_from_a_long_held_lock() {
    let fixture = Fixture::new().await;
    let running = fixture.start(fixture.store(1 << 30)).await;
    let mut holder = fixture.connection().await;
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut holder).await.unwrap();
    fixture.publish().await;
    until("a message leaves its lane", TIMEOUT, async || running.counts().get(Outcome::Retried) > 0).await;
    holder.close().await.unwrap();
    fixture.assert_recovers(running).await;
}

/// Damages the inbox table's page only, so the schema stays readable.
#[tokio::test]
async fn consumer_recovers_after_a_corrupt_file_is_restored() {
    let fixture = Fixture::new().await;
    let mut connection = fixture.connection().await;
    sqlx::raw_sql("PRAGMA wal_checkpoint(TRUNCATE)").execute(&mut connection).await.unwrap();
    let page: i64 = sqlx::query_scalar("SELECT rootpage FROM sqlite_schema WHERE name = 'inbox_messages'")
        .fetch_one(&mut connection)
        .await
        .unwrap();
    connection.close().await.unwrap();
    let file = fs::File::options().read(true).write(true).open(fixture.inbox()).unwrap();
    let offset = u64::try_from(page - 1).unwrap() * 4096;
    let mut backup = [0; 4096];
    file.read_exact_at(&mut backup, offset).unwrap();
    let running = fixture.start(fixture.store(1 << 30)).await;
    file.write_all_at(&[0xa5; 4096], offset).unwrap();
    // Another connection's commit makes the consumer's connections read their pages again.
    fixture.run("CREATE TABLE unrelated (n INTEGER)").await;
    fixture.publish().await;
    until_reported(&running, &["inbox.db", "corrupt", "restore a backup"]).await;
    running.shut_down();
    running.ended().await.unwrap();
    assert_eq!(fixture.depth().await, u64::try_from(MESSAGES).unwrap());

    let consumer = bare(Consumer::new(fixture.store(1 << 30), EffectHandler::default()));
    let queue = Arc::clone(&fixture.queue);
    let refused = consumer.start(queue, fixture.subscription.clone()).await.unwrap_err();
    assert!(refused.is_retryable() && chain(&refused).contains("restore a backup"), "{refused:?}");

    file.write_all_at(&backup, offset).unwrap();
    let running = fixture.start(fixture.store(1 << 30)).await;
    fixture.assert_recovers(running).await;
}
