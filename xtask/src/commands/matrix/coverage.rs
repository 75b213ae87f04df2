//! Which conformance tests the quick tier and the shards run on each broker and database.

use std::collections::{BTreeMap, BTreeSet};

use test_servers::{Error, Result};

use super::guarantees::Group;
use super::{DATABASES, GUARANTEES};
use crate::commands::testing::tiers::is_on_request;

/// How a test is run on one broker or database, from best to worst. The best of its variants counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status<'a> {
    Runs,
    OnRequest,
    /// With the absent ability and the reason.
    Skipped(&'a str),
}

#[derive(Debug, Default)]
pub(super) struct Coverage<'a> {
    /// By `topic::test`, then by broker or database.
    tests: BTreeMap<&'a str, BTreeMap<&'a str, Status<'a>>>,
    /// The pairs of broker and database that have tests which no tier runs.
    partial: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Coverage<'a> {
    /// Records a listed test, if it belongs to a conformance suite.
    pub(super) fn add(&mut self, binary: &'a str, test: &'a str, skipped: Option<&'a str>) {
        let mut modules = test.split("::");
        let first = modules.next().unwrap_or_default();
        let (broker, database) = match (binary.split_once('/'), first.strip_prefix("on_")) {
            (Some(("end-to-end", "suites")), Some(broker)) => (Some(broker), modules.next()),
            (Some(("sql", "conformance")), _) => (None, Some(first)),
            (Some(("rabbitmq", "conformance")), _) if first == "classic" => (Some("rabbitmq_classic"), None),
            (Some((broker, "conformance")), _) if super::BROKERS.contains(&broker) => (Some(broker), None),
            _ => return,
        };
        let status = match skipped {
            Some(reason) => Status::Skipped(reason),
            None if is_on_request(&format!("{binary}::{test}")) => Status::OnRequest,
            None => Status::Runs,
        };
        self.partial.extend(broker.zip(database).filter(|_| status == Status::OnRequest));
        let name = test.rmatch_indices("::").nth(1).map_or(test, |(at, _)| &test[at + 2..]);
        for server in broker.into_iter().chain(database) {
            let best = self.tests.entry(name).or_default().entry(server).or_insert(status);
            *best = status.min(*best);
        }
    }

    pub(super) fn status(&self, test: &str, server: &str) -> Option<Status<'a>> {
        self.tests.get(test)?.get(server).copied()
    }

    pub(super) fn is_partial(&self, broker: &str, database: &str) -> bool {
        self.partial.contains(&(broker, database))
    }

    /// How many of the group's tests run on the server, and how many are listed for it.
    pub(super) fn count(&self, group: &Group, server: &str) -> (usize, usize) {
        let listed = Vec::from_iter(group.tests.iter().filter_map(|test| self.status(test, server)));
        (listed.iter().filter(|status| **status == Status::Runs).count(), listed.len())
    }

    /// Refuses a cited test that does not exist, or that could run on the server and does not. On a broker, at least one
    /// must run.
    pub(super) fn check(&self, group: &Group, server: &str) -> Result<()> {
        let refuse = |problem: String| Err(Error::new(format!("{GUARANTEES}, {}: {problem}", group.title)));
        for test in &group.tests {
            if !self.tests.contains_key(test.as_str()) {
                return refuse(format!("no suite has {test}: correct the name"));
            }
            if self.status(test, server) == Some(Status::OnRequest) {
                return refuse(format!("no tier runs {test} on {server}: change xtask/on-request.txt"));
            }
        }
        if self.count(group, server).0 == 0 && !DATABASES.contains(&server) {
            return refuse(format!(
                "no cited test runs on {server}: cite one, or add a fixture that can run one"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coverage() -> Coverage<'static> {
        let mut coverage = Coverage::default();
        for (test, skipped) in [
            ("on_kafka::postgres::inbox::keys::order", None),
            ("on_kafka::mysql::inbox::keys::order", None),
            ("on_rabbitmq::mysql::inbox::keys::order", None),
            ("on_pulsar::postgres::inbox::keys::order", Some("Order, unordered")),
        ] {
            coverage.add("end-to-end/suites", test, skipped);
        }
        coverage.add("sql/conformance", "sqlite::store::claim::waits", None);
        coverage
    }

    fn group(tests: &[&str]) -> Group {
        Group { title: "Ordering".to_owned(), tests: tests.iter().map(|&test| test.to_owned()).collect() }
    }

    #[test]
    fn best_variant_counts_for_each_server() {
        let (coverage, group) = (coverage(), group(&["keys::order", "claim::waits"]));
        let counts = ["kafka", "pulsar", "postgres", "mariadb"].map(|server| coverage.count(&group, server));
        assert_eq!(counts, [(1, 1), (0, 1), (1, 1), (0, 0)]);
        assert!(coverage.is_partial("kafka", "mysql") && !coverage.is_partial("kafka", "postgres"));
        coverage.check(&group, "kafka").unwrap();
    }

    #[test]
    fn guarantee_that_no_tier_tests_on_a_broker_is_refused() {
        for (test, broker, expected) in [
            ("keys::renamed", "kafka", "no suite has keys::renamed"),
            ("keys::order", "rabbitmq", "no tier runs keys::order on rabbitmq"),
            ("keys::order", "pulsar", "no cited test runs on pulsar"),
            ("claim::waits", "kafka", "no cited test runs on kafka"),
        ] {
            let error = coverage().check(&group(&[test]), broker).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
