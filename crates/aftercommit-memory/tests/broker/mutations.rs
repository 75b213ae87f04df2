//! Each mutation must fail exactly the tests listed in `mutations.txt`, and each test must fail under some mutation.
//!
//! A change to that file means that a test started or stopped detecting a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use aftercommit_conformance::broker::{self, BrokerFixture};
use aftercommit_conformance::trial::{Outcome, Trial};
use aftercommit_core::Delay;
use aftercommit_memory::Settings;
use aftercommit_memory::driver::Broken;
use test_support::memory;

type Names = BTreeSet<String>;

fn trials(fixture: memory::Fixture) -> Vec<Trial> {
    let fixture: Arc<dyn BrokerFixture> = Arc::new(fixture);
    broker::trials(&fixture)
}

/// The failing tests, each with its reason.
fn failures(fixture: memory::Fixture) -> BTreeMap<String, String> {
    let mut failures = BTreeMap::new();
    for trial in trials(fixture) {
        match memory::runtime().unwrap().block_on(trial.run()) {
            Outcome::Passed => {}
            Outcome::Failed(reason) => drop(failures.insert(trial.name().to_owned(), reason)),
            // A skip at run time detects nothing. The fixture itself declares no ability absent.
            Outcome::Absent(absent) => assert!(trial.absent().is_none(), "memory lacks {}", absent.what),
        }
    }
    failures
}

/// Parses the expected failures: `Mutation` or `Mutation: all but`, followed by indented test names.
fn table(all: &Names) -> BTreeMap<String, Names> {
    let mut table = BTreeMap::new();
    for block in include_str!("mutations.txt").split("\n\n").map(str::trim).filter(|block| !block.is_empty())
    {
        let mut lines = block.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        let Some(head) = lines.next() else { continue };
        let named: Names = lines.map(str::to_owned).collect();
        let unknown: Vec<_> = named.difference(all).collect();
        assert!(unknown.is_empty(), "{head} lists unknown tests: {unknown:?}");
        let (mutation, names) = match head.strip_suffix(": all but") {
            Some(mutation) => (mutation, all.difference(&named).cloned().collect()),
            None => (head, named),
        };
        assert!(table.insert(mutation.to_owned(), names).is_none(), "{mutation} is listed twice");
    }
    table
}

/// Runs every mutation, on as many threads as there are processors.
fn run_all() -> BTreeMap<String, BTreeMap<String, String>> {
    let (next, found) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(broken) = Broken::ALL.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let fixture = memory::Fixture { broken: Some(*broken), ..memory::Fixture::default() };
                    let failures = failures(fixture);
                    found.lock().unwrap().insert(format!("{broken:?}"), failures);
                }
            });
        }
    });
    found.into_inner().unwrap()
}

#[test]
fn each_mutation_fails_exactly_its_listed_tests() {
    let all: Names = trials(memory::Fixture::default()).iter().map(|trial| trial.name().to_owned()).collect();
    let table = table(&all);
    let found = run_all();
    let mut mismatches = String::new();
    for (mutation, failures) in &found {
        let failures: Names = failures.keys().cloned().collect();
        let expected = table.get(mutation).cloned().unwrap_or_default();
        assert!(!failures.is_empty() || !expected.is_empty(), "no test detects {mutation}");
        if failures != expected {
            let unexpected: Vec<_> = failures.difference(&expected).collect();
            let missing: Vec<_> = expected.difference(&failures).collect();
            mismatches.push_str(&format!("{mutation}:\n  failed, but not in the table: {unexpected:?}\n"));
            mismatches.push_str(&format!("  in the table, but passed: {missing:?}\n"));
        }
    }
    let unknown: Vec<_> = table.keys().filter(|mutation| !found.contains_key(*mutation)).collect();
    assert!(unknown.is_empty(), "the table lists unknown mutations: {unknown:?}");
    assert!(mismatches.is_empty(), "{mismatches}");
    let seen: Names = found.values().flat_map(|failures| failures.keys().cloned()).collect();
    let never_failed: Vec<_> = all.difference(&seen).collect();
    assert!(never_failed.is_empty(), "no mutation makes these tests fail: {never_failed:?}");
}

#[test]
fn suite_passes_with_native_delays() {
    let native = Delay::Native { longest: std::time::Duration::from_secs(3600) };
    let settings = Settings { delay: native, ..Settings::default() };
    let failures = failures(memory::Fixture { settings, ..memory::Fixture::default() });
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn suite_passes_through_idle_fault_decorators() {
    let failures = failures(memory::Fixture { decorated: true, ..memory::Fixture::default() });
    assert!(failures.is_empty(), "{failures:#?}");
}
