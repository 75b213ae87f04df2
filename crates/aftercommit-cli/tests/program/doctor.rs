//! The `doctor` command.

#[cfg(all(
    feature = "rabbitmq",
    feature = "kafka",
    feature = "pulsar",
    feature = "rocketmq",
    feature = "postgres"
))]
mod brokers;

use crate::run::Home;
use crate::service::{example, example_home, files};

/// Each finding as `level: place: consequence: fix`.
pub(crate) fn findings(arguments: &[&str], code: i32) -> Vec<String> {
    let json = Home::new().run(&[&["doctor", "--json"], arguments].concat()).expect(code).json();
    let line = |finding: &serde_json::Value| {
        ["level", "place", "consequence", "fix"].map(|key| finding[key].as_str().unwrap()).join(": ")
    };
    json.at("/findings").as_array().unwrap().iter().map(line).collect()
}

#[track_caller]
pub(crate) fn assert_named(findings: &[String], level: &str, words: &[&str]) {
    let matches =
        |finding: &String| finding.starts_with(level) && words.iter().all(|word| finding.contains(word));
    assert!(findings.iter().any(matches), "no {level} with {words:?} in {findings:#?}");
}

#[test]
fn valid_installation_passes_and_is_not_changed() {
    let (home, _) = example_home();
    home.migrate("sqlite:stock.db");
    home.run(&["publish", "orders.jsonl", "--config", "stock.toml", "--type", "order.created"]).expect(0);
    let before = files(&home);
    let output = home.run(&["doctor", "--config", "stock.toml"]).expect(0);
    assert_eq!(
        output.out,
        "errors 0, risks 0, warnings 0, unchecked 0: no risk of loss in what was checked\n"
    );
    // The queue file's log may be checkpointed.
    let others = |files: Vec<(std::path::PathBuf, _)>| {
        files.into_iter().filter(|(path, _)| !path.to_str().unwrap().contains("queue.db"))
    };
    assert!(others(files(&home)).eq(others(before)));
    home.write("stock.toml", example("stock.toml").replace("UPDATE stock", "UPDATE stok"));
    assert!(home.run(&["doctor", "--config", "stock.toml"]).expect(1).out.contains("no such table: stok"));
}

#[test]
fn unchecked_component_does_not_hide_other_findings() {
    let consumer = ["--broker", "sqlqueue:missing.db", "--consumer", "c", "--source", "s"];
    let found = findings(&consumer, 3);
    assert_named(&found, "unchecked", &["the broker", "missing.db does not exist"]);
    assert_named(&found, "unchecked", &["the database", "pass --database"]);
    assert_named(
        &findings(&[&consumer[..], &["--retention", "30m"]].concat(), 1),
        "error",
        &["does not exceed the retry delays"],
    );
    assert_named(
        &findings(&[&consumer[..], &["--retention", "30m", "--no-retries"]].concat(), 1),
        "risk",
        &["handled twice"],
    );
}

#[cfg(feature = "postgres")]
#[test]
fn unsafe_postgres_settings_are_reported_even_without_tables() {
    use crate::service::query;
    let database = crate::database::Database::new();
    let url = database.url();
    query(&url, &format!("ALTER DATABASE {} SET synchronous_commit = off", database.name()));
    let found = findings(&["--database", &url], 1);
    assert_named(
        &found,
        "error",
        &["synchronous_commit = off: a server crash can lose recent commits: run ALTER ROLE"],
    );
    assert_named(&found, "error", &["the inbox and outbox: they cannot be used as they are"]);
    assert!(query(&url, "SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'").is_empty());

    Home::new().migrate(&url);
    query(&url, "ALTER TABLE outbox_events SET UNLOGGED");
    assert_named(&findings(&["--database", &url], 1), "error", &["outbox_events is unlogged", "SET LOGGED"]);
    let accepted = findings(&["--database", &url, "--allow-unsafe-commit"], 0);
    assert_named(&accepted, "warning", &["synchronous_commit = off"]);
    assert_named(&accepted, "unchecked", &["failover"]);
}
