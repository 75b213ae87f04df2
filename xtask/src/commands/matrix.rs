//! `cargo xtask matrix`: tests docs/guarantees.md on every broker with every database.

mod guarantees;
mod page;
mod results;

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use xtask::{Error, Result};

use super::cargo::{cargo, output, root};
use super::{servers, setup};
use results::{Outcome, Results};

/// The columns of each table, in order.
const BROKERS: &[&str] = &["memory", "sqlqueue", "rabbitmq", "kafka", "pulsar", "rocketmq"];
const DATABASES: &[&str] = &["sqlite", "postgres", "mysql", "mariadb"];
/// The crash lab needs a broker that several processes can share.
const LAB_BROKERS: &[&str] = &["sqlqueue", "rabbitmq", "kafka", "pulsar", "rocketmq"];

const GUARANTEES: &str = "docs/guarantees.md";
const MATRIX: &str = "docs/matrix.md";

/// A broker and a database.
type Pair = (&'static str, &'static str);

#[derive(Debug, Default)]
struct Report {
    /// The broker suite, by broker.
    brokers: BTreeMap<&'static str, Results>,
    /// The store and outbox suites, by database.
    stores: BTreeMap<&'static str, Results>,
    /// The inbox and relay suites.
    pairs: BTreeMap<Pair, Results>,
    /// The crash lab's figures.
    crashes: BTreeMap<Pair, Result<String>>,
}

impl Report {
    fn outcome(&self, test: &str, pair: Pair) -> Option<&Outcome> {
        let suites = [self.pairs.get(&pair), self.brokers.get(pair.0), self.stores.get(pair.1)];
        suites.into_iter().flatten().find_map(|suite| suite.get(test))
    }
}

/// Runs the suites and the crash lab, and writes docs/matrix.md even if tests fail. Returns whether all passed.
pub(crate) fn run(args: &[String]) -> Result<bool> {
    if !args.is_empty() {
        return Err(Error::new("usage: cargo xtask matrix"));
    }
    setup::install(true)?;
    let file = root().join(GUARANTEES);
    let text = fs::read_to_string(&file).map_err(|e| Error::new(format!("reading {GUARANTEES}: {e}")))?;
    let groups = guarantees::read(&text);
    if groups.is_empty() {
        return Err(Error::new(format!("{GUARANTEES} has no ### section that cites tests")));
    }
    let report = run_all()?;
    for error in report.crashes.values().filter_map(|crash| crash.as_ref().err()) {
        println!("matrix: the lab failed: {error}");
    }
    let (page, passed) = page::render(&groups, &report);
    fs::write(root().join(MATRIX), page).map_err(|e| Error::new(format!("writing {MATRIX}: {e}")))?;
    println!("matrix: wrote {MATRIX}; {}", if passed { "all tests passed" } else { "it lists FAILURES" });
    Ok(passed)
}

fn run_all() -> Result<Report> {
    let mut report = Report::default();
    for &broker in BROKERS {
        report.brokers.insert(broker, suite(&format!("aftercommit-{broker}"), "conformance", "")?);
    }
    for &database in DATABASES {
        report.stores.insert(database, suite("aftercommit-sql", "conformance", &format!("{database}::"))?);
    }
    for &broker in BROKERS {
        for &database in DATABASES {
            let only = format!("on_{broker}::{database}::");
            report.pairs.insert((broker, database), suite("aftercommit-integration-tests", "suites", &only)?);
            if LAB_BROKERS.contains(&broker) {
                report.crashes.insert((broker, database), crash(broker, database));
            }
        }
    }
    Ok(report)
}

/// Runs the tests of a suite whose names contain `only`.
fn suite(package: &str, test: &str, only: &str) -> Result<Results> {
    println!("matrix: {package}, {test} {only}");
    let mut command = cargo(&["test", "--quiet", "--all-features", "--package", package, "--test", test]);
    command.args(["--", only]);
    servers::provide(&mut command, true)?;
    // Ignore the exit status: the output has the result of each test.
    let ran = command.stderr(Stdio::inherit()).output();
    let ran = ran.map_err(|e| Error::new(format!("starting the tests of {package}: {e}")))?;
    let results = Results::read(&String::from_utf8_lossy(&ran.stdout));
    if results.is_empty() {
        return Err(Error::new(format!("{package}, {test}: no test ran")));
    }
    Ok(results)
}

/// Runs the lab's consumer-crash experiment through the CLI.
fn crash(broker: &str, database: &str) -> Result<String> {
    println!("matrix: lab {broker} consumer-crash with {database}");
    let mut lab = cargo(&["run", "--quiet", "--package", "aftercommit-cli", "--all-features", "--", "lab"]);
    lab.args([broker, "consumer-crash", "--json"]);
    servers::provide(&mut lab, true)?;
    let urls = urls(&lab);
    let mut pass = |option: &str, variable: &str| {
        let url = urls.get(variable).cloned();
        lab.args(url.iter().flat_map(|url| [option, url.as_str()]));
    };
    match broker {
        "rabbitmq" => pass("--broker", "AFTERCOMMIT_RABBITMQ_URL"),
        "kafka" => pass("--broker", "AFTERCOMMIT_KAFKA_URL"),
        "pulsar" => pass("--broker", "AFTERCOMMIT_PULSAR_URL"),
        "rocketmq" => pass("--broker", "AFTERCOMMIT_ROCKETMQ_URL"),
        _ => {}
    }
    match database {
        "postgres" => pass("--database", "AFTERCOMMIT_POSTGRES_URL"),
        "mysql" => pass("--database", "AFTERCOMMIT_MYSQL_URL"),
        "mariadb" => pass("--database", "AFTERCOMMIT_MARIADB_URL"),
        _ => {}
    }
    page::figures(&output(&mut lab)?)
}

fn urls(command: &Command) -> BTreeMap<String, String> {
    let text = |text: &std::ffi::OsStr| text.to_string_lossy().into_owned();
    command.get_envs().filter_map(|(name, value)| Some((text(name), text(value?)))).collect()
}
