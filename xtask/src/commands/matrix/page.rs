//! Renders docs/internals/matrix.md.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::coverage::{Coverage, Status};
use super::guarantees::Group;
use super::{BROKERS, DATABASES};

const PAIRS: &str = "\
# Test matrix

This page shows which tests the quick tier and the [shards](tests.md) run on each broker and database. It records no results.
`cargo xtask matrix` generates it from the list of tests, and the quick tier fails if it is out of date.

## Pairs

The inbox and relay suites need a broker and a database. A pair runs all of their tests, or the main paths in
`xtask/on-request.txt`. To run the rest, use for example `cargo xtask test --all-pairs on_kafka::mysql`.

Each inbox test runs with failures at the broker and with failures in the database. `rabbitmq` uses quorum queues. Tests that need order
use a failover subscription on Pulsar and a FIFO topic on RocketMQ.
";

const GUARANTEES: &str = "
## Guarantees

Each row is a topic of the [conformance tests](tests.md#conformance-tests). A cell counts the topic's tests that run there, out of those that
use a broker (first table) or a database (second table). The others are [skipped](#skipped-tests).
";

const SKIPPED: &str = "
## Skipped tests

These tests are skipped because the broker or database lacks the named ability. A test can also skip itself when it finds at run time
that a broker has no retry tiers or no memory budget, for example. Only its output shows that.

";

pub(super) fn render(groups: &[Group], coverage: &Coverage<'_>) -> String {
    let mut page = PAIRS.to_owned();
    header(&mut page, "Database", &BROKERS);
    for database in DATABASES {
        let cell =
            |broker: &&str| if coverage.is_partial(broker, database) { "main paths" } else { "**all**" };
        let _ = writeln!(page, "| {database} | {} |", Vec::from_iter(BROKERS.iter().map(cell)).join(" | "));
    }
    page.push_str(GUARANTEES);
    for servers in [&BROKERS[..], DATABASES] {
        header(&mut page, "Guarantees", servers);
        for group in groups.iter().filter(|group| servers.iter().any(|it| coverage.count(group, it).1 > 0)) {
            let counts = servers.iter().map(|server| coverage.count(group, server));
            let cells = Vec::from_iter(counts.map(|(running, listed)| format!("{running}/{listed}")));
            let _ = writeln!(page, "| {} | {} |", group.title, cells.join(" | "));
        }
    }
    page.push_str(SKIPPED);
    skipped(&mut page, groups, coverage);
    page
}

fn header(page: &mut String, first: &str, columns: &[&str]) {
    let _ = writeln!(page, "\n| {first} | {} |\n|---|{}", columns.join(" | "), "---|".repeat(columns.len()));
}

fn skipped(page: &mut String, groups: &[Group], coverage: &Coverage<'_>) {
    let mut by_reason: BTreeMap<&str, (BTreeSet<&str>, BTreeSet<&str>)> = BTreeMap::new();
    for test in groups.iter().flat_map(|group| &group.tests) {
        for server in BROKERS.iter().chain(DATABASES) {
            if let Some(Status::Skipped(reason)) = coverage.status(test, server) {
                let (servers, tests) = by_reason.entry(reason).or_default();
                servers.insert(server);
                tests.insert(test);
            }
        }
    }
    for (reason, (servers, tests)) in by_reason {
        let (servers, tests) = (Vec::from_iter(servers).join(", "), Vec::from_iter(tests).join("`, `"));
        let _ = writeln!(page, "- {servers} ({reason}): `{tests}`");
    }
}
