//! Topics that Debezium wrote, replayed through Kafka into PostgreSQL. captures/README.md describes them.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{EXAMPLE, consume, count, database, differences, example, is_paused_for, rows};
use crate::database::Database;
use crate::kafka::node;
use crate::run::Home;
use crate::service::{Service, eventually_within, get, query};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/mirror/captures");

#[derive(Deserialize)]
struct Capture {
    table: String,
    create: String,
    alter: Vec<String>,
    rows: Vec<String>,
    schemas: Value,
    #[serde(skip)]
    messages: i64,
    /// The database schema of its copy, because captures share table names.
    #[serde(skip)]
    namespace: String,
}

impl Capture {
    fn read(name: &str) -> Self {
        let text = fs::read_to_string(format!("{FOLDER}/{name}.jsonl")).unwrap();
        let (head, messages) = text.split_once('\n').unwrap();
        let messages = messages.lines().count().try_into().unwrap();
        Self { messages, namespace: name.replace('.', "_"), ..serde_json::from_str(head).unwrap() }
    }

    fn copy(&self) -> String {
        format!("{}.{}", self.namespace, self.table)
    }
}

/// One process that mirrors several captures, all of which are published before it starts.
struct Replay {
    service: Service,
    address: String,
    captures: Vec<Capture>,
    database: Database,
    _home: Home,
}

impl Replay {
    fn start(names: &[&str], settings: &str) -> Self {
        let captures = Vec::from_iter(names.iter().copied().map(Capture::read));
        let create =
            |it: &Capture| format!("CREATE SCHEMA {0}; SET search_path = {0}; {1};", it.namespace, it.create);
        let (home, database) = (Home::new(), database(&String::from_iter(captures.iter().map(create))));
        let prefix = format!("{}.", database.name());

        let mut python = Command::new(test_servers::python::with_clients().unwrap());
        python.args([&format!("{FOLDER}/replay.py"), &node::address(), &prefix]).args(names);
        assert!(python.status().unwrap().success());

        let source = |(name, it): (&&str, &Capture)| {
            let keeps_null = *name == "defaults.plain";
            format!(
                "{{ name = '{prefix}{name}', mirror = '{}', connector_keeps_null = {keeps_null} }},",
                it.copy()
            )
        };
        let sources = String::from_iter(names.iter().zip(&captures).map(source));
        home.write(
            "mirror.toml",
            format!("consumer = 'mirror'\nlanes = 1\nsource = [{sources}]\n{settings}"),
        );
        let mut service = Service::spawn(&home, &mut consume(&home, &node::address(), &database));
        service.until_logged("consuming from");
        Self { address: service.address(), service, captures, database, _home: home }
    }

    /// Waits for the last message, and returns how each copy differs from its original.
    fn differences(&mut self) -> Vec<String> {
        let (url, messages) = (self.database.url(), self.captures.iter().map(|it| it.messages).sum::<i64>());
        assert!(
            eventually_within(60, || count(&url, "inbox_messages") == messages),
            "{}",
            self.service.log()
        );
        self.service.until("readiness", |_| get(&self.address, "/readyz").0 == 200);
        let compare = |it: &Capture| {
            let found = differences(&it.rows, &rows(&url, &it.copy()));
            Vec::from_iter(found.iter().map(|difference| format!("{}: {difference}", it.namespace)))
        };
        self.captures.iter().flat_map(compare).collect()
    }
}

/// Serves schemas by id, as a Schema Registry does, and returns its URL.
fn registry(schemas: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            let id = head.trim_start_matches("GET /schemas/ids/").split([' ', '?']).next().unwrap();
            let body = json!({ "schema": schemas[id] });
            write!(
                stream,
                "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n{body}"
            )
            .unwrap();
        }
    });
    url
}

#[test]
fn copies_equal_the_originals_in_every_format() {
    let names = [
        "accounts",
        "defaults.plain",
        "emptied",
        "long_arrays",
        "long_other",
        "moved",
        "ordinary",
        "ordinary.flat",
        "ordinary.plain",
        "products",
        "products.avro",
        "products.plain",
        "signups",
        "unit",
    ];
    let settings = format!("schema_registry = '{}'", registry(Capture::read("products.avro").schemas));
    assert_eq!(Replay::start(&names, &settings).differences(), [""; 0]);
}

/// Within one batch, a row's later change can hide a conflict or supply a large value.
#[test]
fn copies_equal_the_originals_with_one_event_per_transaction() {
    let names = ["accounts", "emptied", "long_arrays", "long_other", "moved", "products"];
    assert_eq!(Replay::start(&names, "max_batch = 1").differences(), [""; 0]);
}

/// The example's connector has the settings that prevent this loss.
#[test]
fn copies_differ_only_where_the_connectors_defaults_lose_values() {
    let expected = [r#"kinds: row 10: period is "30 days 10:30:00" instead of "1 mon""#];
    assert_eq!(Replay::start(&["kinds"], "").differences(), expected);
}

#[test]
fn mirror_pauses_before_it_stores_a_default_for_null() {
    let mut replay = Replay::start(&["defaults"], "");
    replay.service.until_logged("may have its column's default in place of NULL");
    let url = replay.database.url();
    replay.service.until("the pause", |_| get(&replay.address, "/readyz").0 == 503);
    assert_eq!(query(&url, "SELECT id::text FROM defaults.defaults"), ["1"]);
}

#[test]
fn mirror_pauses_at_a_migration_and_resumes_after_alter_table() {
    let mut replay = Replay::start(&["added", "renamed", "scale"], "");
    let url = replay.database.url();
    for field in ["phone", "mobile", "price"] {
        replay.service.until(field, |service| is_paused_for(service, &replay.address, field));
    }
    // What precedes the pause is applied, and nothing is rounded or overwritten.
    assert_eq!(count(&url, "added.added"), 2);
    assert_eq!(query(&url, "SELECT phone FROM renamed.renamed ORDER BY id"), ["555", "777"]);
    assert_eq!(query(&url, "SELECT price::text FROM scale.scale ORDER BY id"), ["19.99", "5.00", "19.99"]);

    let log = replay.service.log();
    for action in [r#"ADD COLUMN "phone""#, "RENAME COLUMN"] {
        let mut suggestions = log.split("ALTER TABLE").skip(1).map(|rest| rest.split(';').next().unwrap());
        let suggestion =
            suggestions.find(|it| it.contains(action)).unwrap_or_else(|| panic!("no {action} in {log}"));
        query(&url, &format!("ALTER TABLE {suggestion}"));
    }
    query(&url, &format!("SET search_path = scale; {}", replay.captures[2].alter[0]));
    assert_eq!(replay.differences(), [""; 0]);
}

#[test]
fn example_runs_without_kafka_connect() {
    let (home, database) = (Home::new(), database(&example("schema.sql")));
    let url = database.url();
    home.write("mirror.toml", example("mirror.toml"));
    let mut publish =
        home.command(&["publish", &format!("{EXAMPLE}/changes.jsonl"), "--config", "mirror.toml"]);
    publish.env("AFTERCOMMIT_BROKER_URL", format!("kafka://{}?partitions=1", node::address()));
    let output = publish.env("TOPIC", database.name()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let mut service =
        Service::spawn(&home, consume(&home, &node::address(), &database).env("TOPIC", database.name()));
    service.until_logged("consuming from");
    let messages: i64 = example("changes.jsonl").lines().count().try_into().unwrap();
    service.until("the last message", |_| count(&url, "inbox_messages") == messages);
    query(&url, &example("changes.sql"));
    assert_eq!(count(&url, "products"), 2);
    assert_eq!(differences(&rows(&url, "products"), &rows(&url, "products_copy")), [""; 0]);
}
