//! The data of 0.4.0.

use super::sample::Sample;
use crate::each_database::on_databases;

pub(super) const FULL: &str = "536bc09e/full";

on_databases!(pending_work_runs_once_and_blocked_keys_keep_their_order: on_postgres, on_mysql, on_sqlite);
on_databases!(provisional_failures_run_again_when_traffic_returns: on_postgres, on_mysql, on_sqlite);
on_databases!(pauses_hold_and_an_unverified_call_is_not_repeated: on_postgres, on_mysql, on_sqlite);
on_databases!(losses_keep_their_certainty_and_deferred_changes_apply: on_postgres, on_mysql, on_sqlite);
on_databases!(database_without_the_optional_tables_gets_them: on_postgres, on_mysql, on_sqlite);
on_databases!(renamed_consumer_continues_with_its_records_and_failures: on_postgres);

fn pending_work_runs_once_and_blocked_keys_keep_their_order(database: Option<String>) {
    let sample = Sample::migrated(FULL, database);
    assert_eq!(sample.stored("ledger", "dead"), ["b-1", "c-1", "v-1", "w-1", "x-1"]);
    assert_eq!(sample.stored("ledger", "waiting"), ["b-2", "c-2", "v-2"]);
    assert_eq!(sample.stored("projection", "early"), ["s-3"]);
    sample.query("INSERT INTO accounts VALUES ('c', 0)");
    // The upgrade step for a table that has taken several schema versions.
    sample.write("ledger.toml", &format!("{}\nversion = '*'", sample.read("ledger.toml")));
    sample.publish_entry("ledger.toml", "c", 3);

    let mut ledger = sample.consume("ledger.toml");
    let relay = sample.start("relay");
    // The queue has a-1 again and a-2, the outbox has a-3, and a-4 is scheduled and due.
    sample.until_digits(&mut ledger, &["a"], &["1234"]);
    // The dead letters of these accounts had no route, and each has another kind of version.
    sample.until_digits(&mut ledger, &["b", "v", "w", "x"], &["12", "12", "1", "1"]);
    assert_eq!(sample.stored("ledger", "dead"), ["c-1"]);
    assert_eq!(sample.stored("ledger", "waiting"), ["c-2", "c-3"]);
    assert_eq!(sample.digits(&["c"]), ["0"]);

    sample.replay("ledger.toml");
    sample.until_digits(&mut ledger, &["c"], &["123"]);
    relay.stop();
    let log = ledger.stop();
    assert!(log.contains("applied 12, duplicates 1, retried 0, dead-lettered 0"), "{log}");
    sample.assert_prints("outbox list --scheduled", "a-9");
}

fn provisional_failures_run_again_when_traffic_returns(database: Option<String>) {
    let sample = Sample::migrated(FULL, database);
    assert_eq!(sample.stored("notes", "dead"), ["m-1", "n-1"]);
    // The placeholders of those two are not messages.
    assert!(sample.stored("notes", "retrying").is_empty());
    assert_eq!(sample.stored("reminders", "retrying"), ["r-1"]);
    sample.query("INSERT INTO accounts VALUES ('m', 0), ('n', 0), ('r', 0), ('t', 0)");

    // A new message of its key triggers n-1, whose success then triggers m-1.
    sample.publish_entry("notes.toml", "n", 2);
    sample.publish_entry("reminders.toml", "t", 1);
    let mut notes = sample.consume("notes.toml");
    let mut reminders = sample.consume("reminders.toml");
    sample.until_digits(&mut notes, &["m", "n"], &["1", "12"]);
    sample.until_digits(&mut reminders, &["r", "t"], &["1", "1"]);

    // No placeholder is left to block the key.
    sample.publish_entry("notes.toml", "m", 2);
    sample.until_digits(&mut notes, &["m"], &["12"]);
    notes.stop();
    reminders.stop();
}

fn pauses_hold_and_an_unverified_call_is_not_repeated(database: Option<String>) {
    let sample = Sample::migrated(FULL, database);
    sample.assert_prints("consumer list --consumer reports", "before the upgrade");
    sample.assert_prints("audit", "before the upgrade");
    let mut reports = sample.consume("reports.toml");
    reports.until("a paused instance", |_| has_paused_instance(&sample, "reports"));
    assert_eq!(sample.digits(&["p"]), ["0"]);
    sample.run("consumer resume --config reports.toml");
    sample.until_digits(&mut reports, &["p"], &["1"]);
    reports.stop();

    assert_call_is_not_repeated(&sample);
}

fn has_paused_instance(sample: &Sample, consumer: &str) -> bool {
    let list = sample.json(&format!("consumer list --consumer {consumer}"));
    let instances = list["consumers"][0]["instances"].as_array().unwrap();
    instances.iter().any(|instance| instance["state"] == "paused")
}

/// The application has done the work of h-1 without its inbox record. The operator resolves that as the
/// manual describes.
fn assert_call_is_not_repeated(sample: &Sample) {
    let mut hooks = sample.consume("hooks.toml");
    hooks.until("a paused instance", |_| has_paused_instance(sample, "hooks"));
    sample.assert_prints("inbox list --consumer hooks --state unfinished", "h-1");
    sample.query("INSERT INTO inbox_messages (consumer_name, message_id) VALUES ('hooks', 'h-1')");
    sample.run("consumer resume --config hooks.toml");
    hooks.until_logged("applied 0, duplicates 1");
    hooks.stop();
    sample.assert_no_request();
}

fn losses_keep_their_certainty_and_deferred_changes_apply(database: Option<String>) {
    let sample = Sample::migrated(FULL, database);
    let findings = sample.findings();
    for (consumer, kind, severity, detail) in [
        ("certain", "messages_deleted_unread", "critical", "offsets 10 to 19 in partition 0 of clicks"),
        ("uncertain", "messages_deleted_unread", "warning", "offsets 5 to 7 in partition 1 of clicks"),
        ("both", "messages_deleted_unread", "critical", "offsets 30 to 35 in partition 2 of clicks"),
        ("replaced", "source_replaced", "warning", ""),
        ("differing", "mirror_differs", "critical", "1 missing, 0 surplus and 0 different rows"),
        ("copy", "mirror_gap", "warning", "until the connector takes a snapshot"),
    ] {
        let finding = findings.iter().find(|it| it["consumer"] == consumer && it["kind"] == kind);
        let finding = finding.unwrap_or_else(|| panic!("no {kind} of {consumer} in {findings:#?}"));
        assert_eq!(finding["severity"], severity, "{finding}");
        assert!(finding["detail"].as_str().unwrap_or_default().ends_with(detail), "{finding}");
    }
    sample.run("status acknowledge --consumer uncertain");
    assert!(sample.findings().iter().all(|finding| finding["consumer"] != "uncertain"));

    // The changes of rows 1 and 2 are in the partition's record, and the other two in records of their own.
    sample.query("INSERT INTO parts VALUES (0, NULL)");
    let mut mirror = sample.consume("parts.toml");
    let children = || sample.query("SELECT CAST(id AS text) FROM parts WHERE parent = 0 ORDER BY parts.id");
    mirror.until("the deferred rows", |_| children() == ["1", "2", "1001", "1002"]);
    mirror.stop();
}

fn database_without_the_optional_tables_gets_them(database: Option<String>) {
    let sample = Sample::migrated("536bc09e/partial", database);
    // A pause needs several of the tables.
    sample.run("consumer pause --config ledger.toml --reason test");
    sample.run("consumer resume --config ledger.toml");
    sample.query("INSERT INTO accounts VALUES ('c', 0)");

    let mut ledger = sample.consume("ledger.toml");
    let relay = sample.start("relay");
    sample.until_digits(&mut ledger, &["a", "c"], &["123", "0"]);
    sample.force_replay("ledger.toml");
    sample.until_digits(&mut ledger, &["a", "c"], &["123", "1"]);
    relay.stop();
    let log = ledger.stop();
    assert!(log.contains("applied 3, duplicates 1, retried 0, dead-lettered 0"), "{log}");
}

fn renamed_consumer_continues_with_its_records_and_failures(database: Option<String>) {
    let sample = Sample::migrated("536bc09e/renamed", database);
    sample.query("INSERT INTO accounts VALUES ('c', 0); INSERT INTO notes VALUES ('n', 0)");
    let mut ledger = sample.consume("ledger.toml");
    let mut notes = sample.consume("notes.toml");
    sample.until_digits(&mut ledger, &["a", "b", "c"], &["1234", "123", "0"]);
    notes.until("both notes", |_| sample.query("SELECT CAST(digits AS text) FROM notes") == ["12"]);
    sample.replay("ledger.toml");
    sample.until_digits(&mut ledger, &["a", "b", "c"], &["1234", "123", "12"]);
    sample.assert_prints("outbox list --scheduled", "later-1");
    assert_call_is_not_repeated(&sample);
    notes.stop();
    ledger.stop();
}
