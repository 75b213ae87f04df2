//! Takes a [`Soak`] through its phases: start, load with faults, drain, shutdown and verdict.
//!
//! The submodules provide the servers, the child processes and the random faults. A panic in any phase fails the soak, and keeps the
//! processes' logs.

pub(crate) mod broker;
pub(crate) mod chaos;
pub(crate) mod fleet;
pub(crate) mod postgres;
pub(crate) mod process;
pub(crate) mod servers;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::until::{TIMEOUT, until};
use fleet::Fleet;

/// The time between two batches.
const PUBLISH_EVERY: Duration = Duration::from_millis(100);

/// A workload with its faults and checks. Its servers and processes are running.
#[async_trait]
pub(crate) trait Soak: Send + Sync {
    /// Publishes one batch. It is called up to ten times a second until the faults end.
    async fn publish(&self) {}

    /// Checks guarantees during all phases, until it is stopped.
    async fn watch(&self, _stop: &CancellationToken) {}

    /// Injects the faults, and returns when all servers are available again.
    async fn inject(&self);

    /// Ends the workload, and waits for its effects.
    async fn drain(&self);

    /// Checks that nothing is left to publish or to consume. It is polled before the processes stop.
    async fn is_drained(&self) -> Result<(), String> {
        Ok(())
    }

    /// Checks the state after the processes have stopped, and returns a summary.
    async fn verdict(&self) -> String;
}

/// A soak that has not started yet.
pub(crate) struct Job {
    name: String,
    /// The arguments that repeat it.
    flags: String,
    start: Box<dyn FnOnce(Arc<Driver>) -> BoxFuture<'static, Box<dyn Soak>> + Send>,
}

impl Job {
    pub(crate) fn new<F>(
        name: String,
        flags: String,
        start: impl FnOnce(Arc<Driver>) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Box<dyn Soak>> + Send + 'static,
    {
        Self { name, flags, start: Box::new(|driver| Box::pin(start(driver))) }
    }

    async fn run(self) -> bool {
        let Self { name, flags, start } = self;
        let driver = Arc::new(Driver {
            name: name.clone(),
            fleet: Fleet::new(),
            faults_end: CancellationToken::new(),
        });
        driver.log(format!("running with {flags}; the processes log to {}", driver.fleet.logs().display()));
        // The task catches the panic.
        let task = tokio::spawn(async move {
            let (soak, stop) = (start(Arc::clone(&driver)).await, CancellationToken::new());
            let phases = async {
                let _stop = stop.clone().drop_guard();
                driver.run_phases(&*soak).await
            };
            let (summary, ()) = tokio::join!(phases, soak.watch(&stop));
            driver.fleet.remove_logs();
            driver.log(format!("passed: {summary}"));
        });
        let report =
            |_: &_| eprintln!("soak: {name}: FAILED; to repeat these faults, run: cargo xtask soak {flags}");
        task.await.inspect_err(report).is_ok()
    }
}

/// Returns whether all soaks passed.
pub(crate) async fn run(jobs: Vec<Job>, concurrency: usize) -> bool {
    let results = futures_util::stream::iter(jobs).map(Job::run).buffer_unordered(concurrency);
    !results.collect::<Vec<_>>().await.contains(&false)
}

/// The state of one run.
pub(crate) struct Driver {
    pub(crate) name: String,
    pub(crate) fleet: Fleet,
    faults_end: CancellationToken,
}

impl Driver {
    async fn run_phases(&self, soak: &dyn Soak) -> String {
        let faults = async {
            soak.inject().await;
            self.faults_end.cancel();
        };
        let load = async {
            let mut next = Instant::now();
            while self.faults_end.run_until_cancelled(sleep_until(next)).await.is_some() {
                next = Instant::now() + PUBLISH_EVERY;
                soak.publish().await;
            }
        };
        tokio::join!(faults, load);
        self.log("the faults have ended; draining");
        let since = Instant::now();
        soak.drain().await;
        self.until("nothing is left to publish or to consume", TIMEOUT, || soak.is_drained()).await;
        self.log(format!("drained after {:.1?}", since.elapsed()));
        self.fleet.stop(0..self.fleet.len()).await;
        soak.verdict().await
    }

    pub(crate) fn log(&self, line: impl Display) {
        println!("soak: {}: {line}", self.name);
    }

    /// Like [`until()`], but fails as soon as a process exits.
    pub(crate) async fn until<F: Future<Output = Result<(), String>>>(
        &self,
        what: &str,
        limit: Duration,
        mut poll: impl FnMut() -> F,
    ) {
        let poll = || {
            self.fleet.check_running();
            poll()
        };
        until(&format!("{}: {what}", self.name), limit, poll).await;
    }

    /// Waits until `applied` reaches `wanted`, and fails if it does not grow for `limit`. It is `None` while the database is unavailable.
    pub(crate) async fn drain<F: Future<Output = Option<usize>>>(
        &self,
        wanted: usize,
        limit: Duration,
        applied: impl Fn() -> F,
    ) -> Result<(), String> {
        let (mut highest, mut since) = (0, Instant::now());
        while highest < wanted {
            let found = applied().await.unwrap_or(0);
            if found > highest {
                (highest, since) = (found, Instant::now());
            }
            if since.elapsed() >= limit {
                return Err(format!("no progress for {limit:?}: {highest} of {wanted} applied"));
            }
            self.fleet.check_running();
            sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    pub(crate) fn assert_no_findings(&self, findings: &[impl Display]) {
        let first = Vec::from_iter(findings.iter().take(12).map(ToString::to_string)).join("; ");
        assert!(
            findings.is_empty(),
            "{}: guarantee violated: {} findings: {first}",
            self.name,
            findings.len()
        );
    }
}
