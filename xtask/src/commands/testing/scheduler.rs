//! Runs a few jobs at a time, because tests mostly wait for servers.
//!
//! cargo-nextest cannot replace this: it starts a process per test, and the tests of a broker suite share one node
//! that belongs to their process. Each test would start a broker.

use std::collections::VecDeque;
use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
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
    Work { all: jobs.len(), waiting: Mutex::new(jobs.into()), done: Mutex::default() }.run(folder)
}

struct Work {
    all: usize,
    waiting: Mutex<VecDeque<Job>>,
    done: Mutex<Done>,
}

#[derive(Default)]
struct Done {
    jobs: usize,
    totals: Totals,
    failures: Failures,
}

impl Work {
    fn run(self, folder: &Path) -> Result<(Totals, Failures)> {
        fs::create_dir_all(folder).map_err(|e| Error::new(format!("creating {}: {e}", folder.display())))?;
        println!("tests: {} jobs, with their output in {}", self.all, folder.display());
        thread::scope(|scope| {
            let workers: Vec<_> =
                (0..AT_ONCE).map(|_| scope.spawn(|| self.work(|job| job.run(folder)))).collect();
            let join = |worker: thread::ScopedJoinHandle<'_, Result<()>>| {
                worker.join().unwrap_or_else(|_| Err(Error::new("a thread that runs tests panicked")))
            };
            workers.into_iter().map(join).collect::<Result<Vec<()>>>()
        })?;
        let done = self.done.into_inner().unwrap_or_else(PoisonError::into_inner);
        Ok((done.totals, done.failures))
    }

    fn work(&self, run: impl Fn(Job) -> Result<super::job::Outcome>) -> Result<()> {
        loop {
            let Some(job) = lock(&self.waiting).pop_front() else { return Ok(()) };
            let name = job.name.clone();
            let outcome = run(job)?;
            let mut done = lock(&self.done);
            done.jobs += 1;
            let (totals, took) = (outcome.totals, outcome.took.as_secs_f64());
            println!("tests: {name}: {totals}, {took:.1} s ({} of {})", done.jobs, self.all);
            done.totals += totals;
            done.failures.append(outcome.failures);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
