//! Which consumers of 0.4.0 take the defaults by themselves.

use super::release_0_4::FULL;
use super::sample::{Sample, recorded_file};
use crate::each_database::on_databases;

on_databases!(unchanged_files_take_the_defaults_that_are_safe: on_postgres, on_sqlite);

/// Each has run as one instance with its failures in the database, and has neither inbox records nor dead letters.
fn unchanged_files_take_the_defaults_that_are_safe(database: Option<String>) {
    let sample = Sample::migrated(FULL, database);
    for file in ["reports.toml", "reminders.toml"] {
        sample.write(file, &recorded_file(FULL, file));
    }
    sample.query("INSERT INTO accounts VALUES ('r', 0), ('t', 0)");
    sample.run("consumer resume --config reports.toml");
    sample.publish_entry("reminders.toml", "t", 1);

    let mut reports = sample.consume("reports.toml");
    let mut reminders = sample.consume("reminders.toml");
    sample.until_digits(&mut reports, &["p"], &["1"]);
    sample.until_digits(&mut reminders, &["t"], &["1"]);
    reports.stop();
    reminders.stop();

    let with_defaults = r#"SELECT consumer_name FROM inbox_deployments
        WHERE settings LIKE '%"is_ordered":true%' AND settings LIKE '%"prunes":true%' ORDER BY 1"#;
    assert_eq!(sample.query(with_defaults), ["reminders", "reports"]);
}

/// Gives `reports` its failures at the broker, a second instance, and an inbox record older than any derived retention.
const OBSTACLES: &str = r#"
    UPDATE inbox_deployments SET settings = replace(settings, '"stores_failures":true', '"stores_failures":false')
    WHERE consumer_name = 'reports';
    INSERT INTO inbox_sources (consumer_name, broker, source, instance, expires_at)
    SELECT consumer_name, broker, source, 'second', expires_at FROM inbox_sources WHERE consumer_name = 'reports';
    INSERT INTO inbox_messages (consumer_name, message_id, processed_at) VALUES ('reports', 'p-0', '2020-01-01T00:00:00.000Z')"#;

const SETTINGS: &str = r#"consumer = "reports"
source = "reports"
bindings = ["reports/#"]"#;

const TABLE: &str = r#"[on."*"]
sql = "UPDATE accounts SET digits = digits * 10 + :n WHERE name = :account"
params = { account.text = "/account", n.integer = "/n" }"#;

const STATE: &str = "SELECT settings FROM inbox_deployments UNION ALL SELECT message_id FROM inbox_messages \
    UNION ALL SELECT instance FROM inbox_sources UNION ALL SELECT name || digits FROM accounts ORDER BY 1";

#[test]
fn one_error_lists_every_line_that_keeps_a_consumer_as_it_was() {
    let sample = Sample::migrated(FULL, None);
    sample.query(OBSTACLES);
    sample.run("consumer resume --config reports.toml");
    sample.write("reports.toml", &format!("{SETTINGS}\n{TABLE}"));
    let file_lines = [r#"failures = "broker""#, "unordered = true", "prune = false"];
    let table_lines = ["require_row = false", r#"version = "*""#];

    let before = sample.query(STATE);
    let error = sample.refusal("consume --config reports.toml");
    assert_eq!(sample.query(STATE), before);
    assert_eq!(error.matches("to continue as before").count(), 5, "{error}");
    for line in file_lines.into_iter().chain(table_lines) {
        assert!(error.contains(line), "no {line} in {error}");
    }

    let file_lines = file_lines.join("\n");
    let table_lines = table_lines.join("\n");
    sample.write("reports.toml", &format!("{SETTINGS}\n{file_lines}\n{TABLE}\n{table_lines}"));
    let mut reports = sample.consume("reports.toml");
    sample.until_digits(&mut reports, &["p"], &["1"]);
    reports.stop();
}
