//! A config file's `topics` and `former_id`, and the queues that `migrate` declares.

use crate::job::Job;
use crate::run::Home;
use crate::service::{Service, count, query};

const TABLE: &str = "CREATE TABLE t (consumer text, topic text, n integer CHECK (n < 100))";
const MIGRATE: &str = "migrate --config shipping.toml --config billing.toml";
const URLS: &str = "broker = 'sqlqueue:queue.db'\ndatabase = 'sqlite:shop.db'";

/// Writes the file of a consumer of the topic `orders`.
fn write(home: &Home, consumer: &str, keys: &str) {
    let route = format!(
        "[on.placed]\nsql = \"INSERT INTO t VALUES ('{consumer}', :topic, :n)\"\n\
         params = {{ topic.text = 'topic', n.integer = '/n' }}"
    );
    let text = format!("consumer = '{consumer}'\ntopics = 'orders'\nid = '/n'\nretry = []\n{keys}\n{route}");
    home.write(&format!("{consumer}.toml"), text);
}

#[test]
fn consumer_that_starts_second_misses_nothing_after_migrate() {
    let home = Home::new();
    let database = home.url("sqlite", "shop.db");
    write(&home, "shipping", &format!("{URLS}\nrelay.topic_prefix = 'test.'"));
    write(&home, "billing", &format!("{URLS}\nrelay.topic_prefix = 'test.'"));
    // The application's table does not exist yet.
    home.run_line(MIGRATE, &[]).expect_prints(
        0,
        &[
            "declared test.orders.shipping for shipping, bound to test.orders/#",
            "test.orders.billing for billing",
        ],
    );
    query(&database, TABLE);
    query(
        &database,
        r#"INSERT INTO outbox_events (destination, routing_key, event_type, payload)
           VALUES ('orders', 'placed', 'placed', CAST('{"n": 1}' AS blob))"#,
    );
    home.write("in.jsonl", r#"{"n": 2}"#);
    home.run_line("publish in.jsonl --config shipping.toml --type placed", &[]).expect(0);
    for consumer in ["shipping", "billing"] {
        let mut process = Service::start(&home, &["consume", "--config", &format!("{consumer}.toml")]);
        let rows = format!("t WHERE consumer = '{consumer}' AND topic = 'test.orders'");
        process.until("both events", |_| count(&database, &rows) == 2);
        process.stop();
    }
}

#[test]
fn migrate_declares_only_what_it_may_and_can() {
    let home = Home::new();
    let migrate = || home.run_line("migrate --config shipping.toml", &[]);
    let database = "database = 'sqlite:shop.db'";
    for (keys, reason) in [
        (database.to_owned(), "missing URL"),
        (format!("{database}\nbroker = 'sqlqueue:${{AFTERCOMMIT_UNSET}}'"), "AFTERCOMMIT_UNSET is not set"),
        (format!("{URLS}\ndeclare = false"), "declare = false"),
    ] {
        write(&home, "shipping", &keys);
        migrate().expect_prints(0, &["declared nothing for shipping.toml", reason]);
    }
    write(&home, "shipping", URLS);
    for (old, new, key) in [("shop.db", "other.db", "database"), ("queue.db", "other.db", "broker")] {
        write(&home, "billing", &URLS.replace(old, new));
        home.run_line(MIGRATE, &[]).expect_stderr(2, &format!("differ in `{key}`"));
    }
    assert!(!home.path("queue.db").exists() && !home.path("other.db").exists());

    let posts = "secret = '${AFTERCOMMIT_UNSET}'\n[on.placed]\npost = '${AFTERCOMMIT_UNSET}'";
    home.write("shipping.toml", format!("consumer = 'shipping'\ntopics = 'orders'\n{URLS}\n{posts}"));
    migrate().expect_prints(0, &["declared orders.shipping"]);
}

#[cfg(feature = "rabbitmq")]
#[test]
fn migrate_fails_while_the_broker_is_unavailable() {
    let (home, port) = (Home::new(), test_servers::ports::reserve().unwrap());
    write(
        &home,
        "shipping",
        &format!("database = 'sqlite:shop.db'\nbroker = 'amqp://127.0.0.1:{}'", port.get()),
    );
    home.run_line("migrate --config shipping.toml", &[])
        .expect_prints(3, &["created the inbox_ and outbox_ tables", "the declaration has failed", "broker"]);
}

#[test]
fn commands_find_the_queue_by_the_option_or_the_record() {
    let home = Home::new();
    let database = home.url("sqlite", "shop.db");
    query(&database, TABLE);
    let run = |line: &str| home.run_line(line, &["--config", "shipping.toml"]);
    // On the file's own broker, the source would be the topic.
    write(&home, "shipping", "database = 'sqlite:shop.db'\nbroker = 'kafka://${AFTERCOMMIT_UNSET}'");
    home.write("in.jsonl", r#"{"n": 100}"#);
    run("publish in.jsonl --type placed --broker sqlqueue:queue.db").expect(0);
    let mut process =
        Service::start(&home, &["consume", "--config", "shipping.toml", "--broker", "sqlqueue:queue.db"]);
    process.until_logged("consuming from orders.shipping");
    process.until("the dead letter", |_| count(&database, "inbox_failures WHERE state = 'dead'") == 1);
    process.stop();
    let lists = |line: &str| {
        let output = run(&format!("{line} --json")).expect(0);
        assert!(output.out.contains("orders.shipping") && output.err.is_empty(), "{line}: {}", output.all());
    };
    lists("dlq list --broker sqlqueue:queue.db");

    write(&home, "shipping", "database = 'sqlite:shop.db'");
    lists("dlq list");
    lists("dlq list --source orders");
    home.write("in.jsonl", r#"{"n": 1}"#);
    run("consume --try in.jsonl --type placed").expect_prints(0, &[":topic = 'orders'"]);
}

#[test]
fn message_stays_a_duplicate_under_its_former_id() {
    let config = |ids: &str| {
        format!(
            "topics = 'orders'\n{ids}\n[on.placed]\nsql = 'INSERT INTO t (n) VALUES (:n)'\nparams.n.integer = '/n'"
        )
    };
    let job = Job::new(None, TABLE, &config("id = '/n'"));
    let handle = |numbers: &[u32], summary: &str| {
        job.publish(numbers.iter().map(|n| format!("{{\"n\": {n}}}")), &["--type", "placed"]);
        let mut consumer = job.start(&[]);
        consumer.until_logged(summary);
        consumer.stop()
    };
    handle(&[1], "applied 1, duplicates 0");
    job.configure(&config("id = ['type', '/n']\nformer_id = '/n'"));
    let log = handle(&[1, 2], "applied 1, duplicates 1");
    assert!(!log.contains("WARN"), "{log}");
    assert_eq!(job.count("t"), 2);
}
