//! Runs the parts of the matrix, and reads the output that they saved.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use xtask::{Error, Result};

use super::results::{self, Results};
use super::{BROKERS, DATABASES, LAB_BROKERS, Pair, Report, page};
use crate::commands::cargo::output;
use crate::commands::servers;
use crate::commands::testing::binary::{self, Binary};
use crate::commands::testing::job::{self, Job};
use crate::commands::testing::scheduler;

/// What one process tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// The inbox and relay suites.
    Suites(Pair),
    Broker(&'static str),
    /// The store and outbox suites.
    Store(&'static str),
    /// The lab's consumer-crash experiment.
    Lab(Pair),
}

impl Part {
    pub(super) fn all() -> Vec<Self> {
        let pairs = |brokers: &'static [&str]| {
            DATABASES.iter().flat_map(move |&database| brokers.iter().map(move |&broker| (broker, database)))
        };
        pairs(BROKERS)
            .map(Self::Suites)
            .chain(BROKERS.iter().copied().map(Self::Broker))
            .chain(DATABASES.iter().copied().map(Self::Store))
            .chain(pairs(LAB_BROKERS).map(Self::Lab))
            .collect()
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Suites((broker, database)) => format!("suites/{broker}/{database}"),
            Self::Broker(broker) => format!("broker/{broker}"),
            Self::Store(database) => format!("store/{database}"),
            Self::Lab((broker, database)) => format!("lab/{broker}/{database}"),
        }
    }

    /// The test binary, and how the names of its tests begin.
    fn tests(self) -> Option<(String, String)> {
        match self {
            Self::Suites((broker, database)) => {
                Some(("integration-tests/suites".to_owned(), format!("on_{broker}::{database}::")))
            }
            Self::Broker(broker) => Some((format!("{broker}/conformance"), String::new())),
            Self::Store(database) => Some(("sql/conformance".to_owned(), format!("{database}::"))),
            Self::Lab(_) => None,
        }
    }

    fn file(self, folder: &Path) -> PathBuf {
        job::log(folder, &self.name())
    }
}

/// Runs the cited tests of the parts and saves their output in `folder`. Returns whether all passed.
pub(super) fn run(parts: &[Part], cited: &BTreeSet<&str>, folder: &Path) -> Result<bool> {
    let binaries = binary::build()?;
    let variables = servers::start(true)?;
    let find = |name: &str| {
        let found = binaries.iter().find(|binary| binary.name == name);
        found.ok_or_else(|| Error::new(format!("the workspace has no test binary {name}")))
    };
    let mut jobs = Vec::new();
    for (part, (binary, prefix)) in parts.iter().filter_map(|part| Some((part, part.tests()?))) {
        let mut command = find(&binary)?.command_for(|test| {
            test.starts_with(&prefix) && results::short_name(test).is_some_and(|name| cited.contains(name))
        });
        command.envs(variables.iter().cloned());
        jobs.push(Job { name: part.name(), command });
    }
    let (totals, failures) = scheduler::run(jobs, folder)?;
    failures.print();
    let mut passed = totals.failed == 0;
    for &part in parts {
        let Part::Lab(pair) = part else { continue };
        let report = crash(find("cli/program")?, pair, &variables).unwrap_or_else(|error| error.to_string());
        let figures = page::figures(&report);
        passed &= figures.is_ok();
        println!("matrix: {}: {}", part.name(), figures.unwrap_or_else(|_| format!("FAILED: {report}")));
        let file = part.file(folder);
        fs::write(&file, report).map_err(|e| Error::new(format!("writing {}: {e}", file.display())))?;
    }
    Ok(passed)
}

/// Runs the experiment with the CLI that was built for its tests, and returns the JSON report.
fn crash(tests: &Binary, (broker, database): Pair, variables: &[(&str, String)]) -> Result<String> {
    let mut lab = tests.program_under_test("aftercommit");
    lab.args(["lab", broker, "consumer-crash", "--json"]);
    for (option, server) in [("--broker", broker), ("--database", database)] {
        let variable = format!("AFTERCOMMIT_{}_URL", server.to_uppercase());
        // The lab creates the queue file and the SQLite file itself.
        if let Some((_, url)) = variables.iter().find(|(name, _)| *name == variable) {
            lab.args([option, url]);
        }
    }
    output(&mut lab)
}

/// Reads the saved output of all parts, or returns those that have not run to their end.
pub(super) fn read(folder: &Path) -> std::result::Result<Report, Vec<Part>> {
    let (mut report, mut missing) = (Report::default(), Vec::new());
    for part in Part::all() {
        let text = fs::read(part.file(folder)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).ok();
        match (part, text.as_deref().and_then(Results::read_finished), text) {
            (Part::Suites(pair), Some(results), _) => drop(report.pairs.insert(pair, results)),
            (Part::Broker(broker), Some(results), _) => drop(report.brokers.insert(broker, results)),
            (Part::Store(database), Some(results), _) => drop(report.stores.insert(database, results)),
            (Part::Lab(pair), _, Some(text)) => drop(report.crashes.insert(pair, page::figures(&text))),
            _ => missing.push(part),
        }
    }
    if missing.is_empty() { Ok(report) } else { Err(missing) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_or_absent_part_is_reported_as_missing() {
        const STARTED: &str = "test once::twice ... ok\n";
        let folder = std::env::temp_dir().join(format!("xtask-matrix-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        for part in Part::all() {
            fs::write(
                part.file(&folder),
                format!("{STARTED}test result: ok. 1 passed; 0 failed; 0 ignored\n"),
            )
            .unwrap();
        }
        let report = read(&folder).unwrap();
        assert_eq!(report.pairs.len(), BROKERS.len() * DATABASES.len());
        assert_eq!(report.outcome("once::twice", ("kafka", "mysql")), Some(&results::Outcome::Passed));

        let (interrupted, absent) = (Part::Suites(("kafka", "mysql")), Part::Lab(("pulsar", "sqlite")));
        fs::write(interrupted.file(&folder), STARTED).unwrap();
        fs::remove_file(absent.file(&folder)).unwrap();
        assert_eq!(read(&folder).unwrap_err(), [interrupted, absent]);
        fs::remove_dir_all(&folder).unwrap();
    }
}
