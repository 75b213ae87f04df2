//! One queue file and one inbox, as the test process sees them.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use aftercommit_core::{Broker as _, Destination, Message, Outgoing, Subscription};
use aftercommit_sql::{SqliteInbox, SqliteInboxOptions};
use aftercommit_sqlqueue::{Config, SqlQueue};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions as _, Connection as _};
use tempfile::TempDir;
use test_support::until::until;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::roles::ROLE;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(300);
pub(crate) const VISIBILITY: Duration = Duration::from_secs(1);
/// How long a write waits for those of the other processes.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// Thousands of publishes begin at once here, and the last of them waits for all the others.
pub(crate) fn config(file: &Path) -> Config {
    let config = Config::at(file).unwrap().with_visibility(VISIBILITY).unwrap();
    config.with_busy_timeout(BUSY_TIMEOUT).unwrap().with_publish_deadline(TIMEOUT).unwrap()
}

pub(crate) fn subscription() -> Subscription {
    Subscription::new("billing", "orders").unwrap().failures_at_broker()
}

pub(crate) struct Fixture {
    folder: TempDir,
    pub(crate) queue: SqlQueue,
    inbox_conn: tokio::sync::Mutex<SqliteConnection>,
}

/// Effects have no unique key, which would hide a broken inbox. Triggers preserve attempts, which are deleted on
/// success. A counted start is not an attempt.
const TABLES: &str = "CREATE TABLE effects (id TEXT NOT NULL); CREATE TABLE spent (id TEXT NOT NULL); \
    CREATE TRIGGER attempt AFTER INSERT ON inbox_attempts WHEN new.failures > 0
        BEGIN INSERT INTO spent VALUES (new.message_id); END; \
    CREATE TRIGGER another AFTER UPDATE ON inbox_attempts WHEN new.failures > old.failures
        BEGIN INSERT INTO spent VALUES (new.message_id); END";

impl Fixture {
    pub(crate) async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let queue = SqlQueue::connect(config(&folder.path().join("queue.db"))).await.unwrap();
        queue.declare(&subscription()).await.unwrap();
        let inbox = folder.path().join("inbox.db");
        SqliteInbox::open(&inbox, SqliteInboxOptions::default()).await.unwrap().migrate().await.unwrap();
        let inbox_conn = SqliteConnectOptions::new().filename(&inbox).busy_timeout(BUSY_TIMEOUT);
        let mut inbox_conn = inbox_conn.connect().await.unwrap();
        sqlx::raw_sql(TABLES).execute(&mut inbox_conn).await.unwrap();
        Self { folder, queue, inbox_conn: tokio::sync::Mutex::new(inbox_conn) }
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.folder.path().join("queue.db")
    }

    fn arguments(&self) -> [PathBuf; 2] {
        [self.file(), self.folder.path().join("inbox.db")]
    }

    /// Publishes messages with these numbers as ids.
    pub(crate) async fn publish(&self, numbers: Range<usize>) {
        let publisher = self.queue.publisher().await.unwrap();
        let to = Destination::new("").with_routing_key("orders");
        let sends = numbers.map(|number| {
            let message = Message::new("x").with_id(number.to_string());
            publisher.publish(Outgoing::new(to.clone(), message))
        });
        for result in futures_util::future::join_all(sends).await {
            result.unwrap();
        }
    }

    pub(crate) async fn number(&self, sql: &'static str) -> i64 {
        sqlx::query_scalar(sql).fetch_one(&mut *self.inbox_conn.lock().await).await.unwrap()
    }

    pub(crate) async fn effects(&self) -> i64 {
        self.number("SELECT count(*) FROM effects").await
    }

    pub(crate) async fn until_effects(&self, minimum: i64) {
        until(&format!("{minimum} effects"), TIMEOUT, async || self.effects().await >= minimum).await;
    }

    pub(crate) async fn until_empty(&self) {
        until("an empty queue", TIMEOUT, async || self.queue.depth("orders").await.unwrap().total() == 0)
            .await;
    }

    /// One effect for each of the ids `0`, `1`, …, with no attempt spent and no dead letter.
    pub(crate) async fn assert_each_once(&self, count: i64) {
        assert_eq!(self.effects().await, count, "effects");
        assert_eq!(self.number("SELECT count(DISTINCT id) FROM effects").await, count, "distinct effects");
        self.assert_no_failures().await;
    }

    pub(crate) async fn ids(&self) -> Vec<String> {
        let ids = sqlx::query_scalar("SELECT id FROM effects");
        ids.fetch_all(&mut *self.inbox_conn.lock().await).await.unwrap()
    }

    /// Asserts that there are no failed attempts and no dead letters.
    pub(crate) async fn assert_no_failures(&self) {
        assert_eq!(self.number("SELECT count(*) FROM spent").await, 0, "attempts");
        assert_eq!(self.queue.depth("orders.billing.dead").await.unwrap().total(), 0, "dead letters");
    }

    /// Stops a process outside a write to the queue: one that is frozen inside holds the lock until it is continued.
    pub(crate) async fn freeze(&self, process: &Process) {
        let no_wait = SqliteConnectOptions::new().filename(self.file()).busy_timeout(Duration::ZERO);
        until("the process is stopped outside a write", TIMEOUT, async || {
            process.suspend();
            let mut conn = no_wait.connect().await.unwrap();
            let free = sqlx::raw_sql("BEGIN IMMEDIATE; ROLLBACK").execute(&mut conn).await.is_ok();
            conn.close().await.unwrap();
            if !free {
                process.signal(Signal::CONT);
            }
            free
        })
        .await;
    }

    pub(crate) fn start(&self, role: &str) -> Process {
        Process::start(role, &self.arguments())
    }
}

/// A child process running a role. Killed on drop.
pub(crate) struct Process {
    pub(crate) child: Child,
    output: Lines<BufReader<ChildStdout>>,
    input: ChildStdin,
}

impl Process {
    pub(crate) fn start(role: &str, arguments: &[PathBuf]) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let command = command.env(ROLE, role).args(arguments);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        let input = child.stdin.take().unwrap();
        Self { child, output, input }
    }

    /// Waits until it prints this line.
    pub(crate) async fn expect_line(&mut self, expected: &str) {
        let reading = async {
            while let Some(line) = self.output.next_line().await.unwrap() {
                if line == expected {
                    return;
                }
            }
            panic!("exited without printing {expected:?}");
        };
        timeout(TIMEOUT, reading).await.unwrap_or_else(|_| panic!("timed out waiting for {expected:?}"));
    }

    /// Requests a number and waits for the line that carries it.
    pub(crate) async fn number(&mut self, what: &str) -> usize {
        self.prompt().await;
        let reading = async {
            while let Some(line) = self.output.next_line().await.unwrap() {
                if let Some((_, number)) = line.split_once(' ').filter(|(word, _)| *word == what) {
                    return number.parse().unwrap();
                }
            }
            panic!("exited without printing the number of {what}");
        };
        timeout(TIMEOUT, reading).await.unwrap_or_else(|_| panic!("timed out reading the {what} count"))
    }

    /// Resumes it where it waits for input.
    pub(crate) async fn prompt(&mut self) {
        self.input.write_all(b"\n").await.unwrap();
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Suspends the process and waits until all its threads have stopped.
    fn suspend(&self) {
        self.signal(Signal::STOP);
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(self.pid()), stopped).unwrap();
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.id().unwrap()).unwrap()).unwrap()
    }

    pub(crate) async fn line(&mut self) -> String {
        let line = timeout(TIMEOUT, self.output.next_line()).await.expect("timed out waiting for a line");
        line.unwrap().expect("the process exited")
    }

    /// Kills it, and returns the complete lines that it printed.
    pub(crate) async fn kill_and_drain(mut self) -> Vec<String> {
        self.child.kill().await.unwrap();
        let mut lines = Vec::new();
        while let Some(line) = self.output.next_line().await.unwrap() {
            lines.push(line);
        }
        lines
    }

    pub(crate) async fn kill(mut self) {
        self.child.kill().await.unwrap();
    }
}
