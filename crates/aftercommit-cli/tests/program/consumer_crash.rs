//! RabbitMQ and PostgreSQL.

use std::fs;
use std::path::Path;

use crate::crash::{EXPECTED, assert_failed_assertions, assert_log, ten_identical_logs};
use crate::run::{Home, Output};
use crate::servers::Servers;

fn lab(home: &Home, servers: &Servers, more: &[&str]) -> Output {
    let (broker, database) = (servers.broker(), servers.database());
    let arguments = ["lab", "rabbitmq", "consumer-crash", "--broker", &broker, "--database", &database];
    home.run(&[&arguments[..], more].concat())
}

#[test]
fn lab_prints_the_expected_assertions_and_log() {
    let (home, servers) = (Home::new(), Servers::new());
    let output = lab(&home, &servers, &[]).expect(0);
    assert_eq!(output.lines("[assert]"), EXPECTED);
    assert_log(&output, ["false", "true"]);
    let first = output.lines("[producer]")[0].split_once(" level=").unwrap().1;
    let (first, _) = first.split_once(" durationMs=").unwrap();
    assert_eq!(
        first,
        "info service=order-service product=rabbitmq lab=consumer-crash messageId=mid-1 eventType=order.created \
         schemaVersion=1 aggregateId=order-1001 traceId=trace-1 correlationId=correlation-1 \
         destination=orders.crash routingKey=order.created consumer=- attempt=- redelivered=-"
    );
    servers.assert_clean();
    home.assert_clean();
}

#[cfg(all(feature = "kafka", feature = "pulsar", feature = "rocketmq", feature = "mysql"))]
#[test]
fn every_pair_of_broker_and_database_passes() {
    use test_servers::services::{kafka, mariadb, mysql, postgres, pulsar, rabbitmq, rocketmq};

    // Without a URL, the lab creates a queue file or an SQLite file.
    let brokers = [
        ("rabbitmq", rabbitmq::url()),
        ("kafka", kafka::url()),
        ("pulsar", pulsar::url()),
        ("rocketmq", rocketmq::url()),
    ];
    let brokers = brokers.map(|(name, url)| (name, Some(url.unwrap())));
    let databases = [postgres::url(), mysql::url(), mariadb::url()].map(|url| Some(url.unwrap()));
    for (name, broker) in brokers.iter().chain([&("sqlqueue", None)]) {
        for database in databases.iter().chain([&None]) {
            let mut arguments = vec!["lab", name, "consumer-crash", "--json"];
            arguments.extend(broker.iter().flat_map(|url| ["--broker", url]));
            arguments.extend(database.iter().flat_map(|url| ["--database", url]));
            let output = Home::new().run(&arguments).expect(0);
            assert_eq!(output.json().at("/passed"), true, "{}", output.all());
        }
    }
}

#[test]
fn ten_runs_have_identical_logs_on_either_database() {
    let (home, servers) = (Home::new(), Servers::new());
    for _ in 0..9 {
        lab(&home, &servers, &["--out", "runs"]).expect(0);
    }
    let broker = servers.broker();
    home.run(&["lab", "rabbitmq", "consumer-crash", "--broker", &broker, "--out", "runs"]).expect(0);
    let log = ten_identical_logs(&home);
    assert!(log.contains("timestamp=<ts> ") && log.contains("durationMs=<ms> "), "{log}");
    servers.assert_clean();
}

#[test]
fn json_report_is_printed_and_archived_in_the_home_folder() {
    let (home, servers) = (Home::new(), Servers::new());
    let output = lab(&home, &servers, &["--json"]).expect(0);
    let card = output.json();
    assert_eq!(card.at("/figures/business_rows"), 3);
    assert_eq!(card.at("/exitCodes/crashed"), 137);
    assert_eq!(card.at("/failed"), &serde_json::json!([]));
    for pointer in
        ["/components/program/sha256", "/components/brokerClient/sha256", "/components/databaseClient/sha256"]
    {
        assert_eq!(card.at(pointer).as_str().unwrap().len(), 64, "{pointer}");
    }
    let version = card.at("/components/broker/version").as_str().unwrap();
    assert!(version.starts_with("rabbitmq ") && !version.contains("unknown"), "{version}");
    assert!(card.at("/components/database/version").as_str().unwrap().starts_with("postgres 1"));
    let stored = output.err.lines().find_map(|line| line.strip_prefix("stored in ")).unwrap();
    assert!(Path::new(stored).starts_with(home.path(".local/share/aftercommit/lab")), "{stored}");
    let read = |name: &str| fs::read_to_string(Path::new(stored).join(name)).unwrap();
    assert!(read("card.txt").contains("verdict            all assertions passed"));
    assert!(read("card.json").contains("\"business_rows\": 3"));
    assert!(!read("log.txt").contains(&servers.broker()));
}

#[test]
fn acknowledging_before_the_commit_loses_a_message() {
    let failed = [
        "crashAfterBusinessCommit",
        "receivedTotal",
        "duplicatesObserved",
        "business_rows",
        "processed_rows",
    ];
    assert_counter_experiment_fails("confirm-first", &failed);
}

#[test]
fn two_transactions_apply_a_message_twice() {
    assert_counter_experiment_fails(
        "two-transactions",
        &["duplicatesObserved", "duplicatesApplied", "business_rows"],
    );
}

#[test]
fn consumer_without_an_inbox_applies_a_message_twice() {
    assert_counter_experiment_fails(
        "no-inbox",
        &["duplicatesObserved", "duplicatesApplied", "business_rows", "processed_rows"],
    );
}

/// Checks that exactly these assertions fail.
fn assert_counter_experiment_fails(name: &str, failed: &[&str]) {
    let (home, servers) = (Home::new(), Servers::new());
    let output = lab(&home, &servers, &["--counter", name]).expect(1);
    assert_failed_assertions(&output, failed);
    servers.assert_clean();
    home.assert_clean();
}
