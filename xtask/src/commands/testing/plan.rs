//! Divides the selected tests into jobs, one process each.

use std::collections::BTreeMap;

use super::binary::Binary;
use super::job::Job;
use super::tiers::Selection;
use crate::commands::cargo::cargo_test;

/// The id of all documentation tests together.
pub(super) const DOCTESTS: &str = "workspace/doctests";

/// Tests at a time in a job on the standard harness. They mostly wait for servers and processes.
const THREADS: &str = "4";

/// Prefixes of ids, and how many levels of modules name their job. The first that matches decides.
///
/// With a job per module, its private servers stop when it is done. The suites of a broker are a job per database, so that a
/// shard can run two of them at once.
const SPLIT: [(&str, usize); 3] =
    [("end-to-end/suites::on_", 2), ("end-to-end/suites::", 1), ("end-to-end/scenarios::", 1)];

/// The longest jobs start first, or one of them would run alone at the end.
const LONG: &[&str] = &[
    "crash_points",
    "/databases",
    "/program",
    "::failures",
    "::on_",
    "/conformance",
    "/broker",
    DOCTESTS,
    "simulation/",
    "model-store/",
    "sqlqueue/",
];

pub(super) fn jobs(binaries: &[Binary], selection: &Selection) -> Vec<Job> {
    let mut jobs: Vec<_> = binaries.iter().flat_map(|binary| jobs_of(binary, selection)).collect();
    if selection.includes(DOCTESTS) {
        let command = cargo_test(selection.compiler, &["--doc", "--no-fail-fast"]);
        jobs.push(Job { name: DOCTESTS.to_owned(), command });
    }
    jobs.sort_by_key(|job| LONG.iter().position(|part| job.name.contains(part)).unwrap_or(LONG.len()));
    jobs
}

fn jobs_of(binary: &Binary, selection: &Selection) -> impl Iterator<Item = Job> {
    let mut groups = BTreeMap::<String, Vec<&str>>::new();
    for test in binary.tests.iter().filter(|test| selection.includes(&binary.id(test))) {
        let id = binary.id(test);
        let depth = SPLIT.iter().find(|(prefix, _)| id.starts_with(prefix)).map_or(0, |(_, depth)| *depth);
        let name = id.match_indices("::").nth(depth).map_or(&*binary.name, |(end, _)| &id[..end]).to_owned();
        groups.entry(name).or_default().push(test);
    }
    groups.into_iter().map(|(name, tests)| {
        let module = name.split_once("::").map_or("", |(_, module)| module);
        let mut command = binary.command_for(module, &tests);
        command.env("RUST_TEST_THREADS", THREADS);
        Job { name, command }
    })
}
