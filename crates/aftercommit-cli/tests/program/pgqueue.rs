//! The commands with PostgreSQL as the broker.

use crate::run::Home;
use crate::service::{Service, get, query};

/// A schema on the shared server.
fn new_schema() -> (String, String) {
    let server = test_servers::services::postgres::url().unwrap();
    let schema = format!("queue_{}", uuid::Uuid::new_v4().simple());
    query(&server, &format!("CREATE SCHEMA {schema}"));
    (format!("{server}?options=-csearch_path%3D{schema}"), schema)
}

fn configure(home: &Home, database: &str, settings: &str) {
    let config = format!(
        "consumer = 'c'\nsource = 'orders'\ndatabase = '{database}'\nid = '/id'\nkey = '/key'\nretry = []\n{settings}\n\
         circuit_breaker = false\n\
         [on.'*']\nsql = 'INSERT INTO effects (id) VALUES (:id)'\nparams = {{ id.text = '/id' }}"
    );
    home.write("c.toml", config);
}

fn run(home: &Home, arguments: &str) -> crate::run::Output {
    home.run_line(arguments, &["--config", "c.toml"])
}

fn publish(home: &Home, ids: &[&str]) {
    let lines = ids.iter().map(|id| format!("{{\"id\":\"{id}\",\"key\":\"{}\"}}\n", &id[..1]));
    home.write("in.jsonl", String::from_iter(lines));
    run(home, "publish in.jsonl").expect(0);
}

const EFFECTS: &str = "CREATE TABLE effects (number serial, id text CONSTRAINT broken CHECK (id <> 'b1'))";

#[test]
fn one_url_serves_every_command_and_failures_default_to_the_database() {
    let home = Home::new();
    let (url, schema) = new_schema();
    query(&url, EFFECTS);
    configure(&home, &url, &format!("broker = '{url}'\nfailures = 'broker'"));
    run(&home, "consume --check").expect_prints(2, &["c.toml:8: ", "keeps no retries or dead letters"]);
    configure(&home, &url, &format!("broker = '{url}'\nmigrate = false"));
    run(&home, "doctor").expect_prints(1, &["the broker's tables do not exist"]);
    run(&home, "migrate")
        .expect_prints(0, &["created the aftercommit_queue tables", "created the inbox_ and outbox_ tables"]);
    let script = home.run(&["migrate", "--print", "pgqueue", "--schema", &schema]).expect(0);
    query(&url, &script.out);

    publish(&home, &["a1", "a1", "b1", "a2"]);
    let mut consumer = Service::start(&home, &["consume", "--config", "c.toml"]);
    let left = "SELECT id FROM effects UNION ALL SELECT state FROM inbox_failures UNION ALL SELECT queue FROM aftercommit_queue_messages";
    consumer.until("an empty queue", |_| query(&url, left) == ["a1", "a2", "dead"]);
    run(&home, "doctor").expect(0);
    run(&home, "dlq list").expect_prints(0, &["b1"]);
    assert!(run(&home, "status").all().contains("dead letter"));
    assert!(consumer.stop().contains("duplicates 1"));
}

#[test]
fn consumer_moves_to_another_broker_behind_its_backlog_and_dead_letter() {
    let home = Home::new();
    let (url, _) = new_schema();
    query(&url, EFFECTS);
    configure(&home, &url, &format!("broker = '{url}'\nordered = true"));
    publish(&home, &["a1", "b1"]);
    let mut consumer = Service::start(&home, &["consume", "--config", "c.toml"]);
    consumer.until_logged("consuming from");
    consumer.until("the dead letter", |_| query(&url, "SELECT state FROM inbox_failures") == ["dead"]);
    consumer.stop();
    publish(&home, &["a2", "b2"]);

    let new = "broker = 'sqlqueue:queue.db'\nordered = true";
    configure(&home, &url, new);
    publish(&home, &["a3", "b3"]);
    run(&home, "consume").expect_prints(2, &["c has read orders on pgqueue", "set previous_broker"]);
    query(&url, "CREATE TABLE copy (id integer PRIMARY KEY)");
    let mirror = format!(
        "consumer = 'c'\nsource = 'orders'\nmirror = 'copy'\nfailures = 'database'\nbroker = 'sqlqueue:queue.db'\n\
         database = '{url}'\nprevious_broker = '{url}'"
    );
    home.write("c.toml", mirror);
    run(&home, "consume").expect_prints(2, &["the mirror of orders cannot move"]);
    configure(&home, &url, &format!("{new}\nprevious_broker = '{url}'"));
    // The earlier commands may have exited before their rows were deleted.
    query(&url, "DELETE FROM aftercommit_queue_publishers");
    query(
        &url,
        "INSERT INTO aftercommit_queue_publishers VALUES (gen_random_uuid(), 'old relay', 'infinity')",
    );
    let mut consumer = Service::start(&home, &["consume", "--config", "c.toml", "--listen", "127.0.0.1:0"]);
    let address = consumer.address();
    consumer.until_logged("still publish to it: old relay");
    let effects = || query(&url, "SELECT id FROM effects ORDER BY number");
    consumer.until("the backlog", |_| effects() == ["a1", "a2"] && get(&address, "/readyz").0 == 200);
    query(&url, "DELETE FROM aftercommit_queue_publishers");
    consumer.until("the new broker", |_| effects() == ["a1", "a2", "a3"]);
    query(&url, "ALTER TABLE effects DROP CONSTRAINT broken");
    run(&home, "dlq replay --all").expect(0);
    consumer.until("the blocked key", |_| effects() == ["a1", "a2", "a3", "b1", "b2", "b3"]);
    assert_eq!(get(&address, "/healthz").0, 200);
    assert!(consumer.stop().contains("this process has left the previous broker"));
}

#[test]
fn stock_stays_exact_through_kills() {
    let (url, _) = new_schema();
    crate::stock::stays_exact(&format!("{url}&visibility=2"), &url, 1000);
}

#[test]
fn lab_and_demo_pass_and_leave_no_schema() {
    let home = Home::new();
    let node = test_servers::services::postgres::Node::start(Default::default()).unwrap();
    let urls = ["--broker", &node.url(), "--database", &node.url()];
    for experiment in ["consumer-crash", "lease-takeover", "relay-crash"] {
        let output = home.run(&[&["lab", "pgqueue", experiment], &urls[..]].concat()).expect(0);
        assert!(
            output.lines("[assert]").iter().filter(|line| line.ends_with(" PASS")).count() > 3,
            "{}",
            output.all()
        );
    }
    home.run(&[&["lab", "pgqueue", "consumer-crash", "--counter", "confirm-first"], &urls[..2]].concat())
        .expect(1);
    home.run(&[&["demo"], &urls[..]].concat()).expect_prints(0, &["the guarantee held"]);
    assert_eq!(
        node.sql("SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'aftercommit%'").unwrap().trim(),
        "0"
    );
}
