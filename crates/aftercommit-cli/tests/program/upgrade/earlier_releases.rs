//! The data of the releases before 0.4.0.

use super::sample::Sample;
use crate::each_database::on_databases;

on_databases!(first_release_keeps_its_records_events_and_dead_letter: on_postgres, on_sqlite);
on_databases!(expired_leases_are_taken_over: on_postgres, on_sqlite);
on_databases!(paused_consumer_keeps_its_blocked_key: on_postgres, on_mysql, on_sqlite);
on_databases!(deferred_change_applies_once_its_conflict_ends: on_postgres, on_mysql, on_sqlite);

/// These samples were written by Rust programs, so they have no config file.
const BILLING: &str = r#"
consumer = "billing"
source = "orders"
failures = "broker"
prune = false

[on."*"]
sql = "INSERT INTO applied VALUES (:id)"
params = { id.text = "id" }
"#;

/// Checks that the queue and the outbox have these new messages, and that the dead letter can be replayed.
fn assert_billing_applies(sample: &Sample, ids: &[&str]) {
    sample.write("billing.toml", BILLING);
    // Without a unique key, which would hide a second effect.
    sample.query("CREATE TABLE applied (id text)");
    let applied = || sample.query("SELECT id FROM applied ORDER BY id");
    let mut billing = sample.consume("billing.toml");
    let relay = sample.start("relay");
    billing.until("the pending messages", |_| applied() == ids);
    sample.replay("billing.toml");
    billing.until("the dead letter", |_| applied().len() > ids.len());
    relay.stop();
    billing.stop();
    assert_eq!(applied(), [ids, &["bad-1"]].concat());
}

fn first_release_keeps_its_records_events_and_dead_letter(database: Option<String>) {
    // Only the producer used the SQLite file, so it has no record of a-1.
    let is_producer = database.is_none();
    let ids: &[&str] = if is_producer { &["a-1", "a-3", "a-5"] } else { &["a-3", "a-4"] };
    assert_billing_applies(&Sample::migrated("e5521bf", database), ids);
}

fn expired_leases_are_taken_over(database: Option<String>) {
    assert_billing_applies(&Sample::migrated("2bc6d09", database), &["a-2", "a-3"]);
}

fn paused_consumer_keeps_its_blocked_key(database: Option<String>) {
    let sample = Sample::migrated("9365569e", database);
    sample.assert_prints("consumer list", "before the upgrade");
    sample.assert_prints("audit", "before the upgrade");
    sample.assert_prints("outbox list --scheduled", "later-1");
    sample.query("INSERT INTO accounts VALUES ('b', 0)");

    // The file has a-1 and b-1 to b-3 again.
    sample.run("publish entries.jsonl --config ledger.toml");
    sample.write("new.jsonl", r#"{"id":"a-2","account":"a","n":2}"#);
    sample.run("publish new.jsonl --config ledger.toml");
    let mut ledger = sample.consume("ledger.toml");
    sample.run("consumer resume --config ledger.toml");
    sample.until_digits(&mut ledger, &["a", "b"], &["12", "0"]);
    assert_eq!(sample.stored("ledger", "dead"), ["b-1"]);
    sample.replay("ledger.toml");
    sample.until_digits(&mut ledger, &["a", "b"], &["12", "123"]);
    ledger.stop();
}

fn deferred_change_applies_once_its_conflict_ends(database: Option<String>) {
    let sample = Sample::migrated("8a7c5ca8", database);
    sample.assert_prints("audit --change 1", "gone-1");
    // The relay's heartbeat shows that one is expected to run.
    let findings = sample.findings();
    assert!(findings.iter().any(|finding| finding["kind"] == "no_relay"), "{findings:#?}");

    sample.query("UPDATE users SET email = 'b@example.org'");
    sample.run("publish changes.jsonl --config users.toml");
    let mut mirror = sample.consume("users.toml");
    let emails = || sample.query("SELECT email FROM users ORDER BY id");
    mirror.until_logged("applied 0, duplicates 2");
    mirror.until("the deferred row", |_| emails() == ["b@example.org", "a@example.org"]);
    mirror.stop();
}
