//! Mirrors of Debezium's topics on Kafka and PostgreSQL, and examples/mirror.

// These share the node of the Kafka tests, which need this feature.
#[cfg(feature = "rabbitmq")]
mod captures;
mod debezium;
mod simulated;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::value::RawValue;

use crate::database::Database;
use crate::run::Home;
use crate::service::{Service, get, query};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/mirror");

fn example(name: &str) -> String {
    std::fs::read_to_string(format!("{EXAMPLE}/{name}")).unwrap()
}

fn database(schema: &str) -> Database {
    let database = Database::new();
    // In UTC, confusing `timestamp` with `timestamptz` would have no effect.
    query(
        &database.url(),
        &format!("{schema}; ALTER DATABASE {} SET TimeZone = 'America/St_Johns'", database.name()),
    );
    database
}

/// The command that runs the home's mirror.toml.
fn consume(home: &Home, bootstrap: &str, database: &Database) -> Command {
    let mut command = home.command(&["consume", "--config", "mirror.toml", "--listen", "127.0.0.1:0"]);
    command.env("AFTERCOMMIT_BROKER_URL", format!("kafka://{bootstrap}?session_timeout=5000"));
    command.env("AFTERCOMMIT_DATABASE_URL", database.url());
    command
}

fn is_paused_for(service: &Service, address: &str, field: &str) -> bool {
    let causes = [format!("has no column for {field}"), format!("the field {field} does not fit")];
    causes.iter().any(|cause| service.log().contains(cause)) && get(address, "/readyz").0 == 503
}

fn count(url: &str, rows: &str) -> i64 {
    query(url, &format!("SELECT count(*)::text FROM {rows}"))[0].parse().unwrap()
}

/// Each row as a JSON object.
fn rows(url: &str, table: &str) -> Vec<String> {
    query(url, &format!("SET TimeZone = 'UTC'; SELECT to_jsonb(t)::text FROM {table} AS t"))
}

/// Compares [`rows`] by their key, which is `id` or `slug`. Values are compared as text, so no digit is lost.
fn differences(original: &[String], copy: &[String]) -> Vec<String> {
    let [original, copy] = [original, copy].map(|rows| {
        let rows = rows.iter().map(|row| serde_json::from_str::<BTreeMap<&str, &RawValue>>(row).unwrap());
        BTreeMap::from_iter(rows.map(|row| (row.get("id").unwrap_or_else(|| &row["slug"]).to_string(), row)))
    });
    let mut found = Vec::new();
    for key in BTreeSet::from_iter(original.keys().chain(copy.keys())) {
        let (Some(original), Some(copy)) = (original.get(key), copy.get(key)) else {
            found.push(format!(
                "row {key} is only in the {}",
                if copy.contains_key(key) { "copy" } else { "original" }
            ));
            continue;
        };
        for column in BTreeSet::from_iter(original.keys().chain(copy.keys())) {
            let [expected, actual] =
                [original, copy].map(|row| row.get(column).map_or("absent", |it| it.get()));
            if without_trailing_zeros(expected) != without_trailing_zeros(actual) {
                found.push(format!("row {key}: {column} is {actual:.60} instead of {expected:.60}"));
            }
        }
    }
    found
}

/// Debezium removes them from a `numeric` that has no declared scale.
fn without_trailing_zeros(json: &str) -> &str {
    if json.contains('.') { json.trim_end_matches('0').trim_end_matches('.') } else { json }
}
