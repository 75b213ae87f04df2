//! The roles that child processes run.

use std::io::BufRead as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::faults::{Fault, FaultyBroker, Script, Seam, Side};
use aftercommit_core::{
    Broker as _, ConsumerName, Destination, Failure, Message, MessageId, Outgoing, SettleError,
};
use aftercommit_inbox::driver::Session as _;
use aftercommit_inbox::{Consumer, Handled, Handler, InboxStore as _};
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use aftercommit_sqlqueue::SqlQueue;
use async_trait::async_trait;
use sqlx::ConnectOptions as _;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};

use crate::disks;
use crate::fixture::{BUSY_TIMEOUT, config, subscription};

/// The variable that names the role.
pub(crate) const ROLE: &str = "AFTERCOMMIT_SQLQUEUE_ROLE";

/// Runs a role; panics on failure.
pub(crate) fn run_role(role: &str, arguments: &[String]) {
    let paths: Vec<PathBuf> = arguments.iter().map(PathBuf::from).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        match (role, paths.as_slice()) {
            ("worker", [file, inbox]) => {
                worker(file.clone(), inbox.clone(), Script::record(), EffectHandler::default()).await;
            }
            ("counted", [file, inbox]) => {
                let handler = EffectHandler::default();
                let calls = Arc::clone(&handler.calls);
                tokio::select! {
                    () = worker(file.clone(), inbox.clone(), Script::record(), handler) => {}
                    () = report_on_prompt("calls", &calls) => {}
                }
            }
            ("delayed-ack", [file, inbox]) => {
                let script = Script::record().at(Seam::Ack, Side::Before, 0, Fault::Delay);
                worker(file.clone(), inbox.clone(), script, EffectHandler::default()).await;
            }
            ("producer", [file, _]) => producer(file.clone()).await,
            ("pruner", [_, inbox]) => pruner(inbox).await,
            ("locker", [_, inbox]) => locker(inbox).await,
            ("holder", [file, _]) => holder(file.clone()).await,
            ("creator", [file]) => creator(file.clone()).await,
            ("on-a-full-disk", [folder]) => disks::on_a_full_disk(folder).await,
            ("on-a-read-only-disk", [folder]) => disks::on_a_read_only_disk(folder).await,
            other => panic!("no such role: {other:?}"),
        }
    });
}

#[derive(Default)]
struct EffectHandler {
    calls: Arc<AtomicUsize>,
}

#[async_trait]
impl Handler<SqliteInbox> for EffectHandler {
    async fn handle(&self, db: &mut SqliteConnection, message: &Message) -> Result<Handled, Failure> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let id = String::from_utf8_lossy(message.id.as_deref().unwrap_or_default()).into_owned();
        // Reads before it writes, which fails at once after a concurrent write unless `BEGIN` took the write lock.
        let _: i64 = sqlx::query_scalar("SELECT count(*) FROM effects").fetch_one(&mut *db).await?;
        sqlx::query("INSERT INTO effects (id) VALUES (?1)").bind(id).execute(&mut *db).await?;
        Ok(Handled::Applied)
    }
}

/// A real consumer. Runs until it is killed; a scripted delay ends on request.
async fn worker(file: PathBuf, inbox: PathBuf, script: Script, handler: EffectHandler) {
    let queue = Arc::new(SqlQueue::connect(config(&file)).await.unwrap());
    let store = SqliteInbox::open(inbox, SqliteInboxOptions::default()).await.unwrap();
    let broker = Arc::new(FaultyBroker::new(queue, script.clone()));
    let running =
        bare(Consumer::new(store, handler)).max_batch(20).start(broker, subscription()).await.unwrap();
    println!("ready");
    let delaying_ack = async {
        script.delayed().await;
        println!("committed");
        wait_for_prompt().await;
        script.release();
        // The point after the call has returned.
        while !script.trace().iter().any(|point| (point.seam, point.side) == (Seam::Ack, Side::After)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        println!("settled");
        std::future::pending::<()>().await;
    };
    tokio::select! {
        ended = running.ended() => panic!("the consumer stopped: {ended:?}"),
        () = delaying_ack => {}
    }
}

/// Prints a number on request.
async fn report_on_prompt(what: &str, number: &AtomicUsize) {
    loop {
        wait_for_prompt().await;
        println!("{what} {}", number.load(Ordering::SeqCst));
    }
}

/// Continuously prunes, clears attempts and inspects the inbox, as an operator's tools would.
async fn pruner(inbox: &Path) {
    const OLD: &str = "DELETE FROM inbox_messages WHERE processed_at < '2000-01-01'";
    let options = SqliteInboxOptions::default().busy_timeout(BUSY_TIMEOUT);
    let mut session = SqliteInbox::open(inbox, options).await.unwrap().open().await.unwrap();
    let conn_options = SqliteConnectOptions::new().filename(inbox).busy_timeout(BUSY_TIMEOUT);
    let mut conn = conn_options.connect().await.unwrap();
    let (consumer, id) = (ConsumerName::new("billing").unwrap(), MessageId::new("nobody").unwrap());
    let rounds = AtomicUsize::new(0);
    let pruning = async {
        loop {
            sqlx::raw_sql(OLD).execute(&mut conn).await.unwrap();
            session.forget_attempts_of(&consumer, &[&id]).await.unwrap();
            let _: i64 =
                sqlx::query_scalar("SELECT count(*) FROM inbox_messages").fetch_one(&mut conn).await.unwrap();
            rounds.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = pruning => {}
        () = report_on_prompt("rounds", &rounds) => {}
    }
}

/// Holds the inbox's write lock for three seconds.
async fn locker(inbox: &Path) {
    let conn = SqliteConnectOptions::new().filename(inbox).busy_timeout(BUSY_TIMEOUT);
    let mut conn = conn.connect().await.unwrap();
    sqlx::raw_sql("BEGIN IMMEDIATE").execute(&mut conn).await.unwrap();
    println!("locked");
    tokio::time::sleep(Duration::from_secs(3)).await;
    sqlx::raw_sql("COMMIT").execute(&mut conn).await.unwrap();
    println!("free");
}

/// Publishes indefinitely, ten at a time, and prints each acknowledged id.
async fn producer(file: PathBuf) {
    let queue = SqlQueue::connect(config(&file)).await.unwrap();
    let publisher = queue.publisher().await.unwrap();
    let to = Destination::new("").with_routing_key("orders");
    for round in 0..u64::MAX {
        let ten = (0..10).map(|number| format!("{}-{round}-{number}", std::process::id()));
        let publishes = ten.map(|id| {
            let message = Message::new("x").with_id(id.clone());
            let publish = publisher.publish(Outgoing::new(to.clone(), message));
            async move { publish.await.is_ok().then_some(id) }
        });
        for id in futures_util::future::join_all(publishes).await.into_iter().flatten() {
            println!("{id}");
        }
    }
}

/// Takes one message, is frozen, and reports what happened to it.
async fn holder(file: PathBuf) {
    let queue = SqlQueue::connect(config(&file)).await.unwrap();
    let mut source = queue.source(&subscription()).await.unwrap();
    let delivery = source.recv(1).await.unwrap().into_iter().next().unwrap();
    println!("holding");
    wait_for_prompt().await;
    while !delivery.is_lost() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    #[expect(clippy::disallowed_methods, reason = "tests an ack after the lease is lost")]
    let result = delivery.into_acker().ack().await;
    assert!(matches!(result, Err(SettleError::Lost { .. })), "{result:?}");
    println!("lost");
}

async fn creator(file: PathBuf) {
    wait_for_prompt().await;
    let queue = SqlQueue::connect(config(&file)).await.unwrap();
    queue.declare(&subscription()).await.unwrap();
    println!("created");
}

/// Waits for a line on standard input.
async fn wait_for_prompt() {
    let line = tokio::task::spawn_blocking(|| std::io::stdin().lock().lines().next());
    line.await.unwrap().expect("stdin was closed").unwrap();
}
