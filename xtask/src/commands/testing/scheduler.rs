//! Runs a few jobs at a time, because tests mostly wait for servers.
//!
//! cargo-nextest cannot replace this: it starts a process per test, and the tests of a broker suite share one node
//! that belongs to their process. Each test would start a broker.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;

use test_servers::{Error, Result};

use super::job::Job;
use crate::commands::failures::Failures;
use crate::commands::totals::Totals;

/// Each job has several threads and may start servers. Two jobs keep two cores busy. A third about doubles the
/// duration of the broker suites, which puts their timeouts at risk, and the whole run takes longer.
const AT_ONCE: usize = 2;

/// Runs the jobs, with their output in `folder`.
pub(crate) fn run(jobs: Vec<Job>, folder: &Path) -> Result<(Totals, Failures)> {
    fs::create_dir_all(folder).map_err(|e| Error::new(format!("creating {}: {e}", folder.display())))?;
    let all = jobs.len();
    println!("tests: {all} jobs, with their output in {}", folder.display());
    let waiting = Mutex::new(jobs.into_iter());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        let (sender, outcomes) = mpsc::channel();
        for sender in std::iter::repeat_n(sender, AT_ONCE) {
            scope.spawn(move || {
                while let Some(job) = next() {
                    // After an error, nothing receives the outcomes.
                    if sender.send((job.name.clone(), job.run(folder))).is_err() {
                        break;
                    }
                }
            });
        }
        let mut totals = Totals::default();
        let mut failures = Failures::default();
        for (done, (name, outcome)) in (1..).zip(outcomes) {
            let outcome = outcome?;
            println!(
                "tests: {name}: {}, {:.1} s ({done} of {all})",
                outcome.totals,
                outcome.took.as_secs_f64()
            );
            totals += outcome.totals;
            failures.append(outcome.failures);
        }
        Ok((totals, failures))
    })
}
