//! Dead letters that run again by themselves, in a database that the previous release also consumes for.

use std::fs;

use test_servers::services::mysql::Flavor;

use super::Release::{Current, Previous};
use super::{Deployment, Release};
use crate::database::Database;
use crate::run::Home;
use crate::service::query;

/// `place` is the number of rows that were applied earlier.
const SCHEMA: &str = "CREATE TABLE accounts (id text PRIMARY KEY); INSERT INTO accounts VALUES ('open');
    CREATE TABLE ledger (id text NOT NULL, account varchar(100) NOT NULL, applied_by text NOT NULL,
    place bigint NOT NULL, FOREIGN KEY (account) REFERENCES accounts (id))";

const DEAD: &str = "inbox_failures WHERE state = 'dead'";
const WAITING: &str = "inbox_failures WHERE state = 'waiting'";

fn configure(deployment: &Deployment<'_>, release: Release, settings: &str, types: &[&str]) {
    let mut config = format!(
        "consumer = 'ledger'\nsource = 'orders'\nid = '/id'\nkey = '/account'\nretry = ['100ms']\n\
         failures = 'database'\ncircuit_breaker = true\n{settings}\n"
    );
    for name in types {
        config += &format!(
            "[on.{name}]\nsql = \"INSERT INTO ledger SELECT :id, :account, '{release:?}', count(*) FROM ledger\"\n\
             params = {{ id.text = '/id', account.text = '/account' }}\n"
        );
    }
    fs::write(deployment.home.path(&format!("{release:?}.toml")), config).unwrap();
}

fn applied(deployment: &Deployment<'_>) -> Vec<String> {
    query(deployment.database, "SELECT id FROM ledger ORDER BY place")
}

fn provisional_dead_letter_blocks_its_key(deployment: &Deployment<'_>) {
    configure(deployment, Previous, "", &["order"]);
    configure(deployment, Current, "", &["order"]);
    let mut current = deployment.consume(Current);
    deployment.publish(Current, "order", "late", 0..1);
    current.until("a dead letter", |_| deployment.count(DEAD) == 1);
    current.stop();

    // The outage ends while only the previous release runs, whose own dead letters would not block.
    query(deployment.database, "INSERT INTO accounts VALUES ('late')");
    let mut previous = deployment.consume(Previous);
    deployment.publish(Previous, "order", "late", 1..3);
    previous.until("two waiting messages", |_| deployment.count(WAITING) == 2);
    assert_eq!(deployment.count("ledger"), 0);

    let mut current = deployment.consume(Current);
    current.until("no stored message", |_| deployment.count("inbox_failures") == 0);
    assert_eq!(applied(deployment), ["0", "1", "2"]);
    current.stop();
    previous.stop();
}

fn instance_with_the_route_runs_the_dead_letter(deployment: &Deployment<'_>) {
    const BLOCKING: &str = "blocking_dead_letters = true";
    configure(deployment, Previous, BLOCKING, &["order"]);
    configure(deployment, Current, BLOCKING, &["order"]);
    let mut current = deployment.consume(Current);
    deployment.publish(Current, "refund", "open", 0..1);
    current.until("a dead letter", |_| deployment.count(DEAD) == 1);
    current.stop();

    let mut previous = deployment.consume(Previous);
    deployment.publish(Previous, "order", "open", 1..4);
    previous.until("three waiting messages", |_| deployment.count(WAITING) == 3);

    configure(deployment, Current, BLOCKING, &["order", "refund"]);
    let mut current = deployment.consume(Current);
    current.until("no stored message", |_| deployment.count("inbox_failures") == 0);
    assert_eq!(applied(deployment), ["0", "1", "2", "3"]);
    current.stop();
    let log = previous.stop();
    assert!(log.contains("dead-lettered 0"), "{log}");
}

fn on_each_database(test: fn(&Deployment<'_>)) {
    let run = |database: &str| {
        let folder = Home::new();
        let broker = format!("sqlqueue:{}", folder.path("queue.db").display());
        query(database, SCHEMA);
        test(&Deployment { home: Home::new(), broker: &broker, database });
    };
    let folder = Home::new();
    run(&format!("sqlite:{}", folder.path("ledger.db").display()));
    run(&Database::new().url());
    crate::mysql::Database::new(Flavor::MySql).run(run);
}

#[test]
fn previous_release_does_not_overtake_a_provisional_dead_letter() {
    on_each_database(provisional_dead_letter_blocks_its_key);
}

#[test]
fn previous_release_does_not_take_back_a_dead_letter_whose_route_was_added() {
    on_each_database(instance_with_the_route_runs_the_dead_letter);
}
