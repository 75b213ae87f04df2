//! Runs `consume` or `relay` in the background, and queries its database.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use aftercommit::Subscription;
use rustix::process::{Pid, Signal, kill_process};
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection as _, MySqlConnection, PgConnection, Row as _, SqliteConnection};
use test_servers::until::holds_within;

use crate::run::Home;

pub(crate) const HELP: &str = "start the server with `cargo xtask services up`";

/// A process that is killed with SIGKILL on drop.
pub(crate) struct Background(pub(crate) Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn until(what: &str, condition: impl Fn() -> bool) {
    assert!(eventually(condition), "timed out waiting for {what}");
}

fn eventually(condition: impl FnMut() -> bool) -> bool {
    eventually_within(180, condition)
}

pub(crate) fn eventually_within(seconds: u64, condition: impl FnMut() -> bool) -> bool {
    holds_within(Duration::from_secs(seconds), condition)
}

pub(crate) struct Service {
    process: Background,
    log: PathBuf,
}

impl Service {
    pub(crate) fn start(home: &Home, arguments: &[&str]) -> Self {
        Self::spawn(home, &mut home.command(arguments))
    }

    pub(crate) fn spawn(home: &Home, command: &mut Command) -> Self {
        let log = home.path(&format!("{}.log", uuid::Uuid::new_v4()));
        Self { process: Background(command.stderr(File::create(&log).unwrap()).spawn().unwrap()), log }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).unwrap();
    }

    /// The processes that its main thread has started.
    pub(crate) fn children(&self) -> Vec<Pid> {
        let id = self.process.0.id();
        let listed = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        listed.split_whitespace().map(|child| Pid::from_raw(child.parse().unwrap()).unwrap()).collect()
    }

    /// Waits for the process to exit by itself.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        assert!(eventually(|| self.process.0.try_wait().unwrap().is_some()), "{}", self.log());
        self.process.0.wait().unwrap().code()
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Fails with the log if the process exits first.
    pub(crate) fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        eventually(|| condition(self) || self.process.0.try_wait().unwrap().is_some());
        assert!(condition(self), "exited or timed out while waiting for {what}:\n{}", self.log());
    }

    pub(crate) fn until_logged(&mut self, text: &str) {
        self.until(text, |service| service.log().contains(text));
    }

    /// The host and port of `--listen 127.0.0.1:0`.
    pub(crate) fn address(&mut self) -> String {
        self.until_logged("http://");
        self.log().split("http://").nth(1).unwrap().split(['"', '\n']).next().unwrap().to_owned()
    }

    /// Shuts down gracefully, and returns the log.
    pub(crate) fn stop(mut self) -> String {
        self.signal(Signal::TERM);
        assert_eq!(self.process.0.wait().unwrap().code(), Some(0), "{}", self.log());
        self.log()
    }
}

/// The status and body of a response; status 0 if there is none.
pub(crate) fn get(address: &str, path: &str) -> (u16, String) {
    let request =
        ureq::get(format!("http://{address}{path}")).config().proxy(None).http_status_as_error(false).build();
    request
        .call()
        .map_or((0, String::new()), |mut it| (it.status().as_u16(), it.body_mut().read_to_string().unwrap()))
}

/// Runs SQL on any database, and returns the first column, which must be text.
pub(crate) fn query(url: &str, sql: &str) -> Vec<String> {
    let is_mysql = url.starts_with("mysql:");
    let sql = sqlx::raw_sql(AssertSqlSafe(if is_mysql { for_mysql(sql) } else { sql.to_owned() }));
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        if url.starts_with("sqlite:") {
            let mut conn = SqliteConnection::connect(&format!("{url}?mode=rwc")).await.unwrap();
            let rows = sql.fetch_all(&mut conn).await.unwrap();
            conn.close().await.unwrap();
            rows.iter().map(|row| row.get(0)).collect()
        } else if is_mysql {
            let mut conn = MySqlConnection::connect(url).await.unwrap();
            let rows = sql.fetch_all(&mut conn).await.unwrap();
            conn.close().await.unwrap();
            // Ids are binary.
            rows.iter().map(|row| row.get_unchecked(0)).collect()
        } else {
            // PgBouncer refuses this startup parameter.
            let options = url.parse::<PgConnectOptions>().unwrap().extra_float_digits(None);
            let mut conn = PgConnection::connect_with(&options).await.expect(HELP);
            let rows = sql.fetch_all(&mut conn).await.unwrap();
            rows.iter().map(|row| row.get(0)).collect()
        }
    })
}

/// The number of rows of a `FROM` clause.
pub(crate) fn count(url: &str, from: &str) -> usize {
    query(url, &format!("SELECT '' FROM {from}")).len()
}

/// Creates a subscription's queue or topic.
pub(crate) fn declare(broker: &str, subscription: &Subscription) {
    let declare = async { aftercommit::connect(broker).await.unwrap().declare(subscription).await.unwrap() };
    tokio::runtime::Runtime::new().unwrap().block_on(declare);
}

/// Runs SQL in an SQLite file of this home.
pub(crate) fn sqlite(home: &Home, file: &str, sql: &str) {
    query(&home.url("sqlite", file), sql);
}

/// Rewrites the types, quotes and times of the SQL that the tests of all databases share.
fn for_mysql(sql: &str) -> String {
    let spellings = [
        (" AS text)", " AS char)"),
        ("text PRIMARY KEY", "varchar(100) PRIMARY KEY"),
        ("jsonb", "json"),
        ("\"Full Name\"", "`Full Name`"),
        (".000Z'", "'"),
    ];
    spellings.iter().fold(sql.to_owned(), |sql, (standard, mysql)| sql.replace(standard, mysql))
}

/// The files of examples/consume, which the README shows.
pub(crate) fn example(name: &str) -> String {
    fs::read_to_string(format!("{}/../../examples/consume/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// A home with the example's files and its database, and that database's URL.
pub(crate) fn example_home() -> (Home, String) {
    let home = Home::new();
    for name in ["stock.toml", "orders.jsonl"] {
        home.write(name, example(name));
    }
    let url = home.url("sqlite", "stock.db");
    query(&url, &example("schema.sql"));
    (home, url)
}

/// The name and content of each file in a home.
pub(crate) fn files(home: &Home) -> Vec<(PathBuf, Vec<u8>)> {
    let paths =
        fs::read_dir(home.path("")).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    let mut files: Vec<_> = paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect();
    files.sort();
    files
}
