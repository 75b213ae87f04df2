//! `cargo xtask matrix`: tests docs/guarantees.md on every broker with every database.

mod guarantees;
mod page;
mod parts;
mod results;

use std::collections::BTreeMap;
use std::fs;

use xtask::{Error, Result};

use super::cargo::root;
use super::setup;
use super::testing::patterns::{matches, passes};
use parts::Part;
use results::{Outcome, Results};

/// The columns of each table, in order.
const BROKERS: &[&str] = &["memory", "sqlqueue", "rabbitmq", "kafka", "pulsar", "rocketmq"];
const DATABASES: &[&str] = &["sqlite", "postgres", "mysql", "mariadb"];
/// The crash lab needs a broker that several processes can share.
const LAB_BROKERS: &[&str] = &["sqlqueue", "rabbitmq", "kafka", "pulsar", "rocketmq"];

const GUARANTEES: &str = "docs/guarantees.md";
const MATRIX: &str = "docs/matrix.md";
/// Where the output of each part is kept between runs.
const OUTPUT: &str = "target/matrix";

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

/// `cargo xtask matrix [FILTER...]`: runs the parts whose names match. Returns whether all passed.
///
/// Once every part has run, it writes docs/matrix.md, even if tests failed.
pub(crate) fn run(filters: &[String]) -> Result<bool> {
    let selected = select(filters)?;
    let text = fs::read_to_string(root().join(GUARANTEES));
    let groups = guarantees::read(&text.map_err(|e| Error::new(format!("reading {GUARANTEES}: {e}")))?);
    if groups.is_empty() {
        return Err(Error::new(format!("{GUARANTEES} has no table of tests under \"## Tests\"")));
    }
    setup::install(true)?;
    let folder = root().join(OUTPUT);
    let cited = groups.iter().flat_map(|group| &group.tests).map(String::as_str).collect();
    let passed = parts::run(&selected, &cited, &folder)?;
    let report = match parts::read(&folder) {
        Ok(report) => report,
        Err(missing) => {
            println!("matrix: {MATRIX} is written once these parts have run too: {}", names(&missing));
            return Ok(passed);
        }
    };
    let (page, is_clean) = page::render(&groups, &report);
    fs::write(root().join(MATRIX), page).map_err(|e| Error::new(format!("writing {MATRIX}: {e}")))?;
    println!("matrix: wrote {MATRIX}; {}", if is_clean { "all tests passed" } else { "it lists FAILURES" });
    if is_clean {
        // The next matrix must not reuse these results.
        fs::remove_dir_all(&folder).map_err(|e| Error::new(format!("removing {OUTPUT}: {e}")))?;
    }
    Ok(passed && is_clean)
}

fn select(filters: &[String]) -> Result<Vec<Part>> {
    let all = Part::all();
    if let Some(unknown) = filters.iter().find(|filter| !all.iter().any(|part| matches(filter, &part.name())))
    {
        return Err(Error::new(format!("no part matches {unknown}; the parts are {}", names(&all))));
    }
    Ok(all.into_iter().filter(|part| passes(filters, &part.name())).collect())
}

fn names(parts: &[Part]) -> String {
    Vec::from_iter(parts.iter().map(|part| part.name())).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_select_parts_and_an_unknown_one_is_refused() {
        let selected = |filter: &str| select(&[filter.to_owned()]).map(|parts| names(&parts));
        assert_eq!(selected("kafka/mysql").unwrap(), "suites/kafka/mysql lab/kafka/mysql");
        assert!(selected("oracle").unwrap_err().to_string().contains("no part matches oracle"));
        assert_eq!(select(&[]).unwrap(), Part::all());
    }
}
