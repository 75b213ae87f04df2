//! Rules for dependencies between the workspace's crates, and for names that some code must not mention.

use std::fs;
use std::path::{Path, PathBuf};

use test_servers::{Error, Result};

use super::brokers::{BROKERS, client_of};
use super::cargo::root;
use super::metadata::Package;

const CORE_CRATES: &[&str] =
    &["crates/aftercommit-core", "crates/aftercommit-inbox", "crates/aftercommit-outbox"];
/// The only files of the CLI, by name, that may use the lab.
const LAB_USERS: &[&str] = &["demo.rs", "lab.rs"];
/// The inbox's modules that the lanes and the consumer import, and that must not import them in turn.
const BELOW_LANES: [&str; 3] = [
    "crates/aftercommit-inbox/src/decide.rs",
    "crates/aftercommit-inbox/src/scheduler.rs",
    "crates/aftercommit-inbox/src/scheduler",
];

/// The workspace crates (without the prefix) that `name` may depend on; `None` if it has no rule.
fn allowed(name: &str) -> Option<Vec<&'static str>> {
    let brokers = || BROKERS.iter().map(|broker| broker.name).chain(["memory", "sqlqueue"]);
    let libraries = || {
        let own = ["", "core", "inbox", "outbox", "sql", "avro", "http", "admin", "console", "conformance"];
        brokers().chain(own).collect::<Vec<_>>()
    };
    let with = |more: &[&'static str]| Some(libraries().into_iter().chain(more.iter().copied()).collect());
    match name {
        "core" | "test-servers" => Some(vec![]),
        "xtask" => Some(vec!["test-servers"]),
        "inbox" | "outbox" | "avro" | "queue" => Some(vec!["core"]),
        "sqlqueue" => Some(vec!["core", "queue"]),
        "sql" => Some(vec!["core", "inbox", "outbox", "queue"]),
        "http" => Some(vec!["core", "inbox"]),
        "admin" | "conformance" => Some(vec!["core", "inbox", "outbox"]),
        "console" => Some(vec!["core", "inbox", "outbox", "admin"]),
        _ if brokers().any(|broker| broker == name) => Some(vec!["core"]),
        // The facade and the crates above it.
        "" => Some(libraries().into_iter().filter(|l| !matches!(*l, "" | "conformance")).collect()),
        "diagnostics" | "book-tests" => Some(vec![""]),
        "mapping" | "lab" => Some(vec!["", "diagnostics"]),
        "statements" | "mirror" => Some(vec!["", "diagnostics", "mapping"]),
        "model-store" => Some(vec!["core", "inbox"]),
        "simulation" => Some(vec!["", "core", "inbox", "memory", "model-store"]),
        "examples" => with(&[]),
        "bench" => with(&["test-servers"]),
        "test-support" => with(&["model-store", "test-servers"]),
        "end-to-end" => with(&["lab", "test-servers"]),
        "cli" => Some(vec!["", "diagnostics", "lab", "mapping", "mirror", "statements"]),
        _ => None,
    }
}

/// Whether `need` is a broker or database client that `name` must not depend on.
fn is_forbidden_client(name: &str, need: &str) -> bool {
    let is_broker_client = BROKERS.iter().any(|broker| [broker.client, broker.word].contains(&need));
    let is_client = is_broker_client || ["sqlx", "rusqlite"].contains(&need);
    match name {
        "core" | "inbox" | "outbox" | "avro" | "http" | "admin" | "console" | "memory" | "model-store"
        | "queue" | "simulation" => is_client,
        "sqlqueue" => is_client && need != "sqlx",
        _ => is_client && client_of(name).is_some_and(|own| need != own),
    }
}

/// The part of a package's name after `aftercommit-`: empty for the facade, `None` for other packages.
fn short(name: &str) -> Option<&str> {
    let rest = name.strip_prefix("aftercommit")?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('-') }
}

/// One message for each broken dependency rule.
pub(crate) fn violations(packages: &[Package]) -> Vec<String> {
    packages.iter().flat_map(violations_of).collect()
}

fn violations_of(package: &Package) -> Vec<String> {
    let name = &package.name;
    let Some(this) = short(name) else {
        let internal = package.needs.iter().filter(|need| short(need).is_some());
        return internal.map(|need| format!("{name} must not depend on {need}")).collect();
    };
    let Some(allowed) = allowed(this) else {
        return vec![format!(
            "{name} has no rule; list its allowed dependencies in xtask/src/commands/direction.rs"
        )];
    };
    let wrong = |need: &&String| {
        short(need).map_or(is_forbidden_client(this, need), |other| !allowed.contains(&other))
    };
    package.needs.iter().filter(wrong).map(|need| format!("{name} must not depend on {need}")).collect()
}

/// Broker names in the core crates, uses of the lab in other CLI commands and upward imports in the inbox, as
/// `file:line: mentions word`.
pub(crate) fn mentions() -> Result<Vec<String>> {
    let broker_words = Vec::from_iter(BROKERS.iter().map(|broker| broker.word));
    let core = CORE_CRATES.iter().map(|folder| (*folder, &broker_words[..], &[][..]));
    let cli = ("crates/aftercommit-cli/src", &["aftercommit_lab"][..], LAB_USERS);
    let inbox = BELOW_LANES.map(|path| (path, &["crate::lane::", "crate::consumer::"][..], &[][..]));
    let mut found = Vec::new();
    for (folder, words, exempt) in core.chain([cli]).chain(inbox) {
        for file in files(&root().join(folder))? {
            if exempt.iter().any(|name| file.ends_with(name)) {
                continue;
            }
            let text = fs::read(&file).map_err(|e| Error::new(format!("reading {}: {e}", file.display())))?;
            found.extend(mentions_in(&String::from_utf8_lossy(&text), &file, words));
        }
    }
    Ok(found)
}

fn mentions_in(text: &str, file: &Path, words: &[&str]) -> Vec<String> {
    let in_line = |(n, line): (usize, &str)| {
        let line = line.to_lowercase();
        let words = words.iter().filter(move |word| line.contains(**word));
        words.map(move |word| format!("{}:{}: mentions {word}", file.display(), n + 1)).collect::<Vec<_>>()
    };
    text.lines().enumerate().flat_map(in_line).collect()
}

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    if folder.is_file() {
        return Ok(vec![folder.to_owned()]);
    }
    let entries =
        fs::read_dir(folder).map_err(|e| Error::new(format!("reading {}: {e}", folder.display())))?;
    let mut all = Vec::new();
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if path.is_dir() { all.extend(files(&path)?) } else { all.push(path) }
    }
    all.sort();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::super::metadata::parse;
    use super::*;

    /// Violations of one package with these dependencies, written `name` or `kind:name`.
    fn check(package: &str, needs: &[&str]) -> Vec<String> {
        let dependency = |need: &&str| {
            let (kind, name) = need
                .split_once(':')
                .map_or(("null".to_owned(), *need), |(kind, name)| (format!("\"{kind}\""), name));
            format!(r#"{{"name":"{name}","kind":{kind},"optional":true}}"#)
        };
        let needs: Vec<_> = needs.iter().map(dependency).collect();
        let json = format!(
            r#"{{"packages":[{{"name":"{package}","dependencies":[{}],"features":{{"a":[],"default":[]}}}}]}}"#,
            needs.join(",")
        );
        violations(&parse(&json).unwrap())
    }

    #[test]
    fn intended_dependencies_break_no_rule() {
        for (package, needs) in [
            ("aftercommit-core", &["bytes"][..]),
            ("aftercommit-inbox", &["aftercommit-core", "tokio"]),
            ("aftercommit-sql", &["aftercommit-core", "aftercommit-inbox", "sqlx"]),
            ("aftercommit-rabbitmq", &["aftercommit-core", "lapin"]),
            ("aftercommit-kafka", &["aftercommit-core", "rdkafka"]),
            ("aftercommit-sqlqueue", &["aftercommit-core", "sqlx"]),
            ("aftercommit-conformance", &["aftercommit-core", "aftercommit-inbox", "sqlx"]),
            ("aftercommit", &["aftercommit-inbox", "aftercommit-rabbitmq", "aftercommit-sql"]),
            ("aftercommit-cli", &["aftercommit", "aftercommit-diagnostics", "aftercommit-lab"]),
            (
                "aftercommit-end-to-end",
                &["aftercommit", "aftercommit-conformance", "aftercommit-test-servers", "lapin"],
            ),
            ("aftercommit-xtask", &["serde_json"]),
        ] {
            assert_eq!(check(package, needs), Vec::<String>::new(), "{package}");
        }
    }

    #[test]
    fn dependency_in_the_wrong_direction_is_reported() {
        for (package, need) in [
            ("aftercommit-core", "aftercommit-inbox"),
            ("aftercommit-core", "sqlx"),
            ("aftercommit-inbox", "aftercommit-sql"),
            ("aftercommit-inbox", "lapin"),
            ("aftercommit-inbox", "build:aftercommit-memory"),
            ("aftercommit-sql", "aftercommit-rabbitmq"),
            ("aftercommit-sql", "aftercommit"),
            ("aftercommit-rabbitmq", "aftercommit-inbox"),
            ("aftercommit-rabbitmq", "aftercommit-memory"),
            ("aftercommit-rabbitmq", "sqlx"),
            ("aftercommit-avro", "aftercommit-inbox"),
            ("aftercommit-avro", "rdkafka"),
            ("aftercommit-kafka", "lapin"),
            ("aftercommit-kafka", "aftercommit-rabbitmq"),
            ("aftercommit-kafka", "aftercommit-sql"),
            ("aftercommit-core", "rdkafka"),
            ("aftercommit-conformance", "aftercommit-sql"),
            ("aftercommit", "aftercommit-conformance"),
            ("aftercommit", "aftercommit-cli"),
            ("aftercommit-diagnostics", "aftercommit-lab"),
            ("aftercommit-mapping", "aftercommit-statements"),
            ("aftercommit-mirror", "aftercommit-statements"),
            ("aftercommit-lab", "aftercommit-conformance"),
            ("aftercommit-end-to-end", "aftercommit-cli"),
            ("aftercommit-model-store", "aftercommit-sql"),
            ("aftercommit-inbox", "aftercommit-model-store"),
            ("aftercommit-simulation", "sqlx"),
            ("aftercommit-xtask", "aftercommit-core"),
        ] {
            let name = need.rsplit(':').next().unwrap();
            assert_eq!(check(package, &[need]), [format!("{package} must not depend on {name}")]);
        }
    }

    #[test]
    fn dev_dependencies_are_unrestricted() {
        assert_eq!(
            check("aftercommit-rabbitmq", &["dev:aftercommit-inbox", "dev:sqlx"]),
            Vec::<String>::new()
        );
    }

    #[test]
    fn crate_without_a_rule_is_reported() {
        assert!(check("aftercommit-new", &[])[0].starts_with("aftercommit-new has no rule"));
    }

    #[test]
    fn forbidden_names_are_found_in_any_case() {
        let found =
            mentions_in("fine\n// as Pulsar does\nuse lapin;", Path::new("a.rs"), &["lapin", "pulsar"]);
        assert_eq!(found, ["a.rs:2: mentions pulsar", "a.rs:3: mentions lapin"]);
    }
}
