//! `dlq`, `inbox` and `doctor` with failures in the database.

use serde_json::{Value, json};

use crate::job::Job;
use crate::run::Output;
use crate::service::query;

const AT_BROKER: &str = "failures = 'broker'";

/// A consumer whose statement fails until the key's account exists.
struct Ledger {
    job: Job,
}

impl Ledger {
    fn new(database: Option<String>) -> Self {
        let schema = "CREATE TABLE accounts (id text); CREATE TABLE entries (account text NOT NULL, id text, n bigint)";
        Self { job: Job::new(database, schema, "") }
    }

    /// Publishes messages whose key is their first character, and consumes until `sql` counts this many rows.
    fn consume(&self, settings: &str, ids: &[&str], (sql, count): (&str, usize)) {
        self.job.configure(&format!(
            "id = '/id'\nretry = []\nunordered = true\ncircuit_breaker = false\n{settings}\n[on.'*']\n\
             sql = 'INSERT INTO entries SELECT (SELECT id FROM accounts WHERE id = :key), :id, count(*) FROM entries'\n\
             params = {{ key.text = 'key', id.text = 'id' }}"
        ));
        self.job.publish(
            ids.iter().map(|id| json!({ "id": id, "key": id[..1] }).to_string()),
            &["--key", "/key"],
        );
        let mut consumer = self.job.start(&[]);
        consumer.until(sql, |_| self.job.count(sql) == count);
        consumer.stop();
    }

    /// `DB` stands for the database's URL.
    fn run(&self, line: &str, code: i32) -> Output {
        let words = line.split(' ').map(|word| if word == "DB" { self.job.database.as_str() } else { word });
        self.job.home.run(&words.collect::<Vec<_>>()).expect(code)
    }

    fn json(&self, line: &str, code: i32) -> Value {
        self.run(&format!("{line} --json"), code).json().at("").clone()
    }

    fn assert_prints(&self, line: &str, code: i32, text: &str) {
        self.run(line, code).assert_prints(&[text]);
    }
}

/// Keeps only the keys of a value.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| *name != "envelope")
            .map(|(name, value)| (name.clone(), shape(value)))
            .collect(),
        Value::Array(items) => items.first().map(shape).into(),
        _ => Value::Null,
    }
}

pub(crate) fn switch_and_replay(database: Option<String>) {
    const BLOCKING: &str = "failures = 'database'\nblocking_dead_letters = true";
    let ledger = Ledger::new(database);
    let results = || {
        let commands = [
            ("stats", 0),
            ("list --key a --error NULL", 0),
            ("show --id a1", 0),
            ("show --id x", 1),
            ("export --limit 1", 0),
            ("replay --all --dry-run --force-overtaken", 0),
            ("discard --id x", 1),
        ];
        commands
            .map(|(command, code)| ledger.json(&format!("dlq {command} --config c.toml --wait 50ms"), code))
    };
    ledger.consume(AT_BROKER, &["a1", "a2", "b1"], ("inbox_attempts WHERE failures = 0", 3));
    ledger.assert_prints("inbox show a1 --database DB", 0, "it was dead-lettered");
    ledger.assert_prints("dlq list --database DB", 0, "no dead letters; used the database, not the broker");
    ledger.assert_prints("dlq import --config c.toml", 2, "set failures = \"database\"");
    let at_broker = results();
    assert_eq!(at_broker[5]["maybeOvertaken"], 3);
    ledger.assert_prints("dlq replay --config c.toml --all --wait 50ms", 1, "with --force-overtaken");

    ledger.consume(BLOCKING, &["a3"], ("inbox_failures", 1));
    ledger.assert_prints(
        "dlq import --config c.toml --wait 50ms",
        0,
        "imported 3, already in the database 0",
    );
    ledger.assert_prints("dlq list --config c.toml --failures broker --wait 50ms", 0, "no dead letters");
    let in_database = results();
    assert_eq!(in_database.each_ref().map(shape), at_broker.each_ref().map(shape));
    assert_eq!([&at_broker, &in_database].map(|results| &results[0]["causes"][0]["count"]), [3, 4]);

    ledger.consume(BLOCKING, &["a4"], ("inbox_failures", 5));
    ledger.assert_prints("inbox show a3 --database DB", 0, "attempt 1 failed");
    assert_eq!(ledger.json("inbox show a4 --database DB", 0)["messages"][0]["stored"][0]["state"], "waiting");
    let next = ledger.json("dlq list --database DB --limit 3", 0)["next"].take();
    assert_eq!(
        ledger.json(&format!("dlq list --database DB --after {}", next.as_str().unwrap()), 0)["letters"][0]["messageId"],
        "a3"
    );
    ledger.job.rows("UPDATE inbox_failure_keys SET due_at = '2020-01-01T00:00:00.000Z'; INSERT INTO accounts VALUES ('a')");
    ledger.assert_prints("doctor --database DB", 0, "no instance has taken");
    ledger.assert_prints(
        "dlq replay --database DB --key a --rate 1000 --force-overtaken",
        0,
        "replayed 3, left 0",
    );
    ledger.assert_prints("dlq discard --database DB --all", 0, "discarded 1, left 0");
    ledger.run("inbox show b1 --database DB", 1);
    ledger.consume(BLOCKING, &["a5"], ("entries", 5));
    assert_eq!(ledger.job.rows("SELECT id FROM entries ORDER BY n"), ["a1", "a2", "a3", "a4", "a5"]);
}

#[test]
fn consumer_switches_to_sqlite_and_replays_in_order() {
    switch_and_replay(None);
}

#[cfg(feature = "postgres")]
#[test]
fn consumer_switches_to_postgres_and_replays_in_order() {
    let database = crate::database::Database::new();
    switch_and_replay(Some(database.url()));
}

#[test]
fn changing_several_consumers_must_be_explicit() {
    let ledger = Ledger::new(None);
    ledger.consume("failures = 'database'", &["a1", "b1"], ("inbox_failures", 2));
    ledger.job.rows("UPDATE inbox_failures SET consumer_name = 'audit' WHERE message_id = 'b1'");
    ledger.assert_prints(
        "dlq discard --database DB --all",
        2,
        "found 1 dead letter of audit, 1 dead letter of c; pass --consumer",
    );
    ledger.run("dlq discard --database DB --error= --all-consumers", 2);
    ledger.assert_prints("dlq discard --database DB --all --all-consumers", 0, "discarded 2");
}

#[test]
fn broker_url_with_source_and_consumer_selects_the_broker() {
    let ledger = Ledger::new(None);
    ledger.consume(AT_BROKER, &["a1"], ("inbox_attempts WHERE failures = 0", 1));
    for (line, database, storage) in [
        ("replay --force-overtaken --source s --consumer c --database sqlite:shop.db", "", "broker"),
        ("replay --force-overtaken --source s --consumer c", "sqlite:shop.db", "broker"),
        ("discard --source s --consumer c", "sqlite:missing.db", "broker"),
        ("replay --source s --consumer c --failures database", "sqlite:shop.db", "database"),
        ("replay", "sqlite:shop.db", "database"),
    ] {
        let line = format!("dlq {line} --all --dry-run --json --wait 50ms");
        let mut command = ledger.job.home.command(&Vec::from_iter(line.split(' ')));
        command.env("AFTERCOMMIT_BROKER_URL", "sqlqueue:queue.db").env("AFTERCOMMIT_DATABASE_URL", database);
        assert_eq!(Output::of(&mut command).expect(0).json().text("storage"), storage, "{line}");
    }

    // A file that leaves the storage to its default has not moved the dead letters.
    let config = ledger.job.home.read("c.toml");
    ledger.job.home.write("c.toml", config.replace(AT_BROKER, ""));
    assert_eq!(
        ledger.json("dlq discard --config c.toml --all --dry-run --wait 50ms", 0)["storage"],
        "broker"
    );
}

const READING: [&str; 5] = ["inbox show a1", "inbox list", "inbox stats", "dlq list", "status"];
const PRUNE: &str = "inbox prune --older-than 7d --force";

#[test]
fn commands_refuse_a_missing_table() {
    let ledger = Ledger::new(None);
    ledger.consume(AT_BROKER, &["a1"], ("inbox_attempts WHERE failures = 0", 1));
    ledger.job.rows("DROP TABLE inbox_pauses");
    for command in READING.into_iter().chain([PRUNE]) {
        ledger.assert_prints(&format!("{command} --database DB"), 3, "inbox_pauses is missing");
    }
    ledger.assert_prints("doctor --database DB", 1, "inbox_pauses is missing");
}

#[cfg(feature = "postgres")]
#[test]
fn commands_work_after_the_grant_that_they_print() {
    let database = crate::database::Database::new();
    let mut ledger = Ledger::new(Some(database.url()));
    let role = database.name();
    ledger.consume(AT_BROKER, &["a1"], ("inbox_attempts WHERE failures = 0", 1));
    query(&database.url(), &format!("CREATE ROLE {role}"));
    ledger.job.database = format!("{}?options=-c%20role%3D{role}", database.url());
    for command in READING {
        ledger.assert_prints(&format!("{command} --database DB"), 3, "GRANT SELECT ON");
    }
    for command in ["inbox stats", PRUNE] {
        let line = format!("{command} --database DB");
        let refused = ledger.run(&line, 3).err;
        query(&database.url(), refused[refused.find("GRANT").unwrap()..].lines().next().unwrap());
        ledger.run(&line, 0);
    }
    query(&database.url(), &format!("DROP OWNED BY {role}; DROP ROLE {role}"));
}
