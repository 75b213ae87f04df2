//! Loads a release's recorded data into a new database, and runs the program on it.

use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

use crate::run::{Home, Output};
use crate::service::{Service, query};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../aftercommit-sql/tests/compat");

/// A dead letter that is older than the retention is not replayed, and the samples keep ageing.
const RETENTION: &str = "36500d";

/// How the files of a sample name the database.
fn name_of(database: Option<&str>) -> &'static str {
    match database {
        Some(url) if url.starts_with("postgres") => "postgres",
        Some(_) => "mysql",
        None => "sqlite",
    }
}

fn extend_retention(config: &Path) {
    let recorded = fs::read_to_string(config).unwrap();
    let others: Vec<_> = recorded.lines().filter(|line| !line.starts_with("retention =")).collect();
    fs::write(config, format!("retention = '{RETENTION}'\n{}", others.join("\n"))).unwrap();
}

/// A sample's file as its release used it.
pub(super) fn recorded_file(folder: &str, name: &str) -> String {
    fs::read_to_string(Path::new(SAMPLES).join(folder).join(name)).unwrap()
}

/// [`query`] cannot run a dump, whose calls of `setval` return numbers.
fn restore_postgres(url: &str, dump: String) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut connection = PgConnection::connect(url).await.unwrap();
        sqlx::raw_sql(AssertSqlSafe(dump)).execute(&mut connection).await.unwrap();
    });
}

/// A migrated copy of a sample, with its config files.
pub(super) struct Sample {
    home: Home,
    database: String,
    broker: String,
    /// Where the consumers post to. It never responds.
    endpoint: TcpListener,
}

impl Sample {
    pub(super) fn migrated(folder: &str, database: Option<String>) -> Self {
        let kind = name_of(database.as_deref());
        let home = Home::new();
        for entry in fs::read_dir(Path::new(SAMPLES).join(folder)).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            let own_queue = format!("{kind}-queue.db");
            let copy = if name == own_queue { "queue.db" } else { &name };
            fs::copy(entry.path(), home.path(copy)).unwrap();
            if name.ends_with(".toml") {
                extend_retention(&home.path(copy));
            }
        }
        let database = database.unwrap_or_else(|| home.url("sqlite", "store.db"));
        let dump = || home.read(&format!("{kind}.sql"));
        match kind {
            "postgres" => restore_postgres(&database, dump()),
            "mysql" => drop(query(&database, &dump())),
            _ => {}
        }
        let has_queues = kind == "postgres" && dump().contains("aftercommit_queue_messages");
        let broker = if has_queues { database.clone() } else { "sqlqueue:queue.db".to_owned() };
        let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
        let sample = Self { home, database, broker, endpoint };
        if has_queues {
            sample.run(&format!("migrate --broker {}", sample.broker));
        } else {
            sample.run("migrate");
        }
        sample
    }

    fn command(&self, line: &str) -> Command {
        let arguments: Vec<_> = line.split(' ').collect();
        let mut command = self.home.command(&arguments);
        command.env("AFTERCOMMIT_DATABASE_URL", &self.database);
        command.env("AFTERCOMMIT_BROKER_URL", &self.broker);
        command.env("HOOK_URL", format!("http://{}/", self.endpoint.local_addr().unwrap()));
        command
    }

    /// Returns the standard output of a command that must succeed.
    pub(super) fn run(&self, line: &str) -> String {
        Output::of(&mut self.command(line)).expect(0).out
    }

    /// Returns the standard error of a command that must fail with a usage error.
    pub(super) fn refusal(&self, line: &str) -> String {
        Output::of(&mut self.command(line)).expect(2).err
    }

    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json"))).unwrap()
    }

    pub(super) fn assert_prints(&self, line: &str, text: &str) {
        let printed = self.run(line);
        assert!(printed.contains(text), "{line}: no {text:?} in\n{printed}");
    }

    /// The findings of a status that needs attention.
    pub(super) fn findings(&self) -> Vec<Value> {
        let status = Output::of(&mut self.command("status --json")).expect(1).json();
        status.at("/findings").as_array().unwrap().clone()
    }

    /// The sorted ids of a consumer's stored messages in this state.
    pub(super) fn stored(&self, consumer: &str, state: &str) -> Vec<String> {
        let list = self.json(&format!("dlq list --failures database --consumer {consumer} --state {state}"));
        let messages = list["letters"].as_array().unwrap();
        let mut ids: Vec<_> =
            messages.iter().map(|it| it["messageId"].as_str().unwrap().to_owned()).collect();
        ids.sort();
        ids
    }

    pub(super) fn start(&self, line: &str) -> Service {
        Service::spawn(&self.home, &mut self.command(line))
    }

    pub(super) fn consume(&self, config: &str) -> Service {
        self.start(&format!("consume --config {config}"))
    }

    pub(super) fn replay(&self, config: &str) {
        self.run(&format!("dlq replay --config {config} --all --retention {RETENTION} --wait 50ms"));
    }

    /// Replays dead letters that may be overtaken, such as those with a key at the broker.
    pub(super) fn force_replay(&self, config: &str) {
        self.run(&format!(
            "dlq replay --config {config} --all --force-overtaken --retention {RETENTION} --wait 50ms"
        ));
    }

    pub(super) fn read(&self, file: &str) -> String {
        self.home.read(file)
    }

    pub(super) fn write(&self, file: &str, content: &str) {
        self.home.write(file, content);
    }

    /// Publishes the message `ACCOUNT-DIGIT`, whose handler appends the digit to the account's digits.
    pub(super) fn publish_entry(&self, config: &str, account: &str, digit: u8) {
        let entry = json!({ "id": format!("{account}-{digit}"), "account": account, "n": digit });
        self.write("entry.jsonl", &entry.to_string());
        self.run(&format!("publish entry.jsonl --config {config} --id /id --key /account --type entry"));
    }

    pub(super) fn query(&self, sql: &str) -> Vec<String> {
        query(&self.database, sql)
    }

    /// The digits of these accounts, in the order of their names. They show each effect and its order.
    pub(super) fn digits(&self, accounts: &[&str]) -> Vec<String> {
        let names = accounts.join("', '");
        self.query(&format!(
            "SELECT CAST(digits AS text) FROM accounts WHERE name IN ('{names}') ORDER BY name"
        ))
    }

    /// Waits until the accounts have these digits.
    pub(super) fn until_digits(&self, consumer: &mut Service, accounts: &[&str], digits: &[&str]) {
        consumer.until(&format!("{digits:?} in {accounts:?}"), |_| self.digits(accounts) == digits);
    }

    /// Checks that no consumer has posted. They must have exited, so that their connections are closed.
    pub(super) fn assert_no_request(&self) {
        self.endpoint.set_nonblocking(true).unwrap();
        for mut connection in self.endpoint.incoming().map_while(Result::ok) {
            let mut request = String::new();
            connection.read_to_string(&mut request).unwrap();
            assert_eq!(request, "");
        }
    }
}
