//! Checks that each feature builds alone, and a dependent that takes one compiles no other client.

use std::collections::BTreeSet;
use std::process::Command;

use test_servers::{Error, Result};

use super::brokers::{self, BROKERS};
use super::cargo::{cargo, cargo_for_tests, output};
use super::metadata::Package;

const FACADE: &str = "aftercommit";

/// Crates that are database or schema registry clients, each for one feature.
const OTHER_CLIENTS: &[&str] = &["sqlx-postgres", "sqlx-mysql", "libsqlite3-sys", "schemreg"];

/// The client that a feature brings, if any.
fn client_of(feature: &str) -> Option<&'static str> {
    match feature.trim_start_matches("sqlx-") {
        "postgres" | "postgres-tls" | "pgqueue" => Some("sqlx-postgres"),
        "mysql" | "mysql-rsa" => Some("sqlx-mysql"),
        "sqlite" | "sqlqueue" => Some("libsqlite3-sys"),
        "avro" => Some("schemreg"),
        other => brokers::client_of(other.trim_end_matches("-oauth")),
    }
}

/// No feature, then each of the facade's features except `default`.
pub(crate) fn features(packages: &[Package]) -> Result<Vec<Option<&str>>> {
    let facade = packages.iter().find(|p| p.name == FACADE);
    let facade = facade.ok_or_else(|| Error::new(format!("no package {FACADE} in this workspace")))?;
    let features = facade.features.iter().map(String::as_str).filter(|f| *f != "default");
    Ok(std::iter::once(None).chain(features.map(Some)).collect())
}

/// Checks the facade with one feature, or with none.
pub(crate) fn build(feature: Option<&str>) -> Result<()> {
    let mut check = cargo_for_tests(&["check", "--quiet", "--package", FACADE, "--no-default-features"]);
    check.args(["--config", &without_librdkafka()?]);
    if let Some(feature) = feature {
        check.args(["--features", feature]);
    }
    output(&mut check).map(drop)
}

/// librdkafka takes minutes to build. Cargo skips a build script whose output is configured.
fn without_librdkafka() -> Result<String> {
    let version = output(Command::new("rustc").arg("-vV"))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    let host = host.ok_or_else(|| Error::new(format!("`rustc -vV` names no host: {version}")))?;
    Ok(format!(r#"target.{host}.rdkafka.rustc-link-lib=["rdkafka"]"#))
}

/// Compares the clients compiled for one feature, or for none, with those that belong to it. No feature may enable `sqlx/time`.
pub(crate) fn check_clients(feature: Option<&str>) -> Result<()> {
    let mut tree = cargo(&["tree", "--package", FACADE, "--no-default-features", "--edges", "normal"]);
    tree.args(["--prefix", "none", "--format", "{p} {f}"]);
    if let Some(feature) = feature {
        tree.args(["--features", feature]);
    }
    let tree = output(&mut tree)?;
    let name = feature.unwrap_or("(none)");
    if has_sqlx_time(&tree) {
        return Err(Error::new(format!(
            "feature {name} enables sqlx/time, which breaks query macros that use chrono"
        )));
    }
    let compiled = clients_in(&tree);
    let expected: BTreeSet<_> = feature.and_then(client_of).into_iter().collect();
    if compiled == expected {
        return Ok(());
    }
    Err(Error::new(format!("feature {name} must compile {expected:?}, compiles {compiled:?}")))
}

fn has_sqlx_time(tree: &str) -> bool {
    tree.lines().any(|line| line.starts_with("sqlx ") && line.split([' ', ',']).any(|word| word == "time"))
}

fn clients_in(tree: &str) -> BTreeSet<&'static str> {
    let names: BTreeSet<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    let clients = BROKERS.iter().map(|broker| broker.client).chain(OTHER_CLIENTS.iter().copied());
    clients.filter(|client| names.contains(client)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_feature_of_a_driver_is_not_that_of_sqlx() {
        assert!(has_sqlx_time("sqlx v0.9.1 postgres,time (*)\n"));
        assert!(!has_sqlx_time("sqlx v0.9.1 runtime-tokio\nsqlx-postgres v0.9.1 time\n"));
    }

    #[test]
    fn clients_are_found_by_whole_names() {
        let tree = "aftercommit v0.1.0 (/x)\nlapin v4.12.3\nsqlx-postgres v0.9.0\npulsar-like v1.0.0\nlapin v4.12.3 (*)\n";
        assert_eq!(clients_in(tree).into_iter().collect::<Vec<_>>(), ["lapin", "sqlx-postgres"]);
    }

    #[test]
    fn every_client_belongs_to_a_feature() {
        let features = ["sqlx-postgres", "sqlx-mysql", "sqlx-sqlite", "avro"];
        let clients: Vec<_> = features.into_iter().filter_map(client_of).collect();
        assert_eq!(clients, OTHER_CLIENTS);
    }
}
