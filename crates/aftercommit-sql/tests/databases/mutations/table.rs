//! Reads the expected failures of each mutation from a text file, and compares them with the actual ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use aftercommit_conformance::trial::{self, Outcome, Trial};

type Names = BTreeSet<String>;
/// By mutation, the tests that fail, each with its reason.
type Failures = BTreeMap<String, BTreeMap<String, String>>;

pub(crate) fn names(trials: &[Trial]) -> Names {
    trials.iter().map(|trial| trial.name().to_owned()).collect()
}

/// Runs the tests, and returns those that failed with their reasons.
pub(crate) fn failures(trials: Vec<Trial>) -> BTreeMap<String, String> {
    let mut failing = BTreeMap::new();
    for trial in trials {
        let runtime = trial::runtime().unwrap();
        match runtime.block_on(trial.run()) {
            Outcome::Passed => {}
            Outcome::Failed(reason) => drop(failing.insert(trial.name().to_owned(), reason)),
            Outcome::Absent(absent) => panic!("{} lacks {}", trial.name(), absent.what),
        }
        // Does not wait for tasks that a broken store leaves running.
        runtime.shutdown_background();
    }
    failing
}

pub(crate) struct Table<B: 'static> {
    mutations: &'static [B],
    expected: BTreeMap<String, Names>,
}

impl<B: Copy + Debug + Sync> Table<B> {
    /// Parses each mutation's name, followed by its indented test names. The text must list exactly the known mutations.
    pub(crate) fn read(text: &str, mutations: &'static [B], known: &Names) -> Self {
        let mut failing = BTreeMap::new();
        for block in text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
            let mut lines = block.lines().map(str::trim).filter(|line| !line.starts_with('#'));
            let Some(mutation) = lines.next() else { continue };
            let named: Names = lines.map(str::to_owned).collect();
            let unknown: Vec<_> = named.difference(known).collect();
            assert!(unknown.is_empty(), "{mutation} names tests that do not exist: {unknown:?}");
            assert!(failing.insert(mutation.to_owned(), named).is_none(), "{mutation} is listed twice");
        }
        let listed: Names = failing.keys().cloned().collect();
        let all: Names = mutations.iter().map(|broken| format!("{broken:?}")).collect();
        assert_eq!(listed, all, "the table does not list exactly the known mutations");
        Self { mutations, expected: failing }
    }

    /// Fails unless exactly the listed tests failed, and every test is listed for some mutation.
    pub(crate) fn compare(&self, trials: fn(B) -> Vec<Trial>) {
        let all = names(&trials(self.mutations[0]));
        let found = self.run(trials);
        let mut mismatches = String::new();
        for (mutation, failing) in &found {
            let expected: Names =
                self.expected[mutation].iter().filter(|name| all.contains(*name)).cloned().collect();
            for (name, reason) in failing.iter().filter(|(name, _)| !expected.contains(*name)) {
                mismatches.push_str(&format!("{mutation}: failed, but is not listed: {name}: {reason}\n"));
            }
            for name in expected.iter().filter(|name| !failing.contains_key(*name)) {
                mismatches.push_str(&format!("{mutation}: is listed, but passed: {name}\n"));
            }
        }
        assert!(mismatches.is_empty(), "{mismatches}");
        let seen: Names = found.values().flat_map(|failing| failing.keys().cloned()).collect();
        let never: Vec<_> = all.difference(&seen).collect();
        assert!(
            never.is_empty(),
            "no mutation fails these tests, so nothing shows that they can fail: {never:?}"
        );
    }

    /// The tests mostly wait for disks and timeouts, so this uses more threads than there are cores.
    fn run(&self, trials: fn(B) -> Vec<Trial>) -> Failures {
        // Several tables at once starve the tests that have a short timeout.
        static ONE_TABLE: Mutex<()> = Mutex::new(());
        let _guard = ONE_TABLE.lock();
        let (next, found) = (AtomicUsize::new(0), Mutex::new(Failures::new()));
        std::thread::scope(|scope| {
            for _ in 0..6 {
                scope.spawn(|| {
                    while let Some(broken) = self.mutations.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let failing = failures(trials(*broken));
                        found.lock().unwrap().insert(format!("{broken:?}"), failing);
                    }
                });
            }
        });
        found.into_inner().unwrap()
    }
}
