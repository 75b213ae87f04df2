//! Tests as values, so that a suite can be listed and run by a test harness or a program.

mod log;

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use libtest_mimic::Completion;
use parking_lot::RwLock;
use tokio::runtime::Runtime;

use aftercommit_core::BoxError;
use aftercommit_core::driver::chain;

use log::Log;

/// A test body: a function that creates a new future for each run.
pub type Body = Arc<dyn Fn() -> BoxFuture<'static, Result<(), BoxError>> + Send + Sync>;

/// One test of a suite.
#[derive(Clone)]
pub struct Trial {
    name: String,
    deadline: Duration,
    absent: Option<Absent>,
    alone: bool,
    body: Body,
}

/// An ability that a broker, database or fixture lacks. A test that needs it is skipped with this reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absent {
    /// The name of the ability.
    pub what: String,
    /// Why it is unavailable.
    pub reason: String,
}

/// The result of a test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The test passed.
    Passed,
    /// The test failed, with this error.
    Failed(String),
    /// The test was skipped.
    Absent(Absent),
}

/// The error by which a running test reports that it cannot check anything.
#[derive(Debug, thiserror::Error)]
#[error("needs {}: {}", .0.what, .0.reason)]
struct Skipped(Absent);

/// Returns the error that reports a test as skipped, for a capability that is only known at run time.
///
/// `what` names the capability. The test must return the error unwrapped.
pub(crate) fn skip(what: &str, reason: &str) -> BoxError {
    Box::new(Skipped(Absent { what: what.to_owned(), reason: reason.to_owned() }))
}

impl Trial {
    /// Creates a test that fails if `body` returns an error, panics or exceeds `deadline`.
    pub fn new(name: impl Into<String>, deadline: Duration, body: Body) -> Self {
        Self { name: name.into(), deadline, absent: None, alone: false, body }
    }

    /// Marks the test as skipped because of an absent ability.
    #[must_use]
    pub fn without(mut self, absent: Absent) -> Self {
        self.absent = Some(absent);
        self
    }

    /// Marks the test as exclusive, because it affects the whole server. [`main`] runs it with no other test in
    /// progress; a custom runner must do the same.
    #[must_use]
    pub const fn alone(mut self) -> Self {
        self.alone = true;
        self
    }

    /// Returns whether the test must run [`alone`](Self::alone).
    #[must_use]
    pub const fn is_alone(&self) -> bool {
        self.alone
    }

    /// Prefixes the name with `variant::`, for a suite that runs in several configurations.
    #[must_use]
    pub fn under(mut self, variant: &str) -> Self {
        self.name = format!("{variant}::{}", self.name);
        self
    }

    /// The test's name: `topic::test`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The reason why the test is skipped, if that is known before it runs. [`run`](Self::run) can also skip it.
    #[must_use]
    pub const fn absent(&self) -> Option<&Absent> {
        self.absent.as_ref()
    }

    /// Runs the test on the current runtime.
    ///
    /// # Cancel safety
    /// Cancelling aborts the test and may leave its resources on the server.
    pub async fn run(&self) -> Outcome {
        if let Some(absent) = &self.absent {
            return Outcome::Absent(absent.clone());
        }
        // A panic fails only this test.
        let body = AssertUnwindSafe((self.body)()).catch_unwind();
        match tokio::time::timeout(self.deadline, body).await {
            Ok(Ok(Ok(()))) => Outcome::Passed,
            Ok(Ok(Err(error))) => match error.downcast::<Skipped>() {
                Ok(skipped) => Outcome::Absent(skipped.0),
                Err(error) => Outcome::Failed(chain(error.as_ref())),
            },
            Ok(Err(panic)) => Outcome::Failed(format!("panicked: {}", panic_text(panic.as_ref()))),
            Err(_) => Outcome::Failed(format!("timed out after {:?}", self.deadline)),
        }
    }
}

impl std::fmt::Debug for Trial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trial")
            .field("name", &self.name)
            .field("absent", &self.absent)
            .finish_non_exhaustive()
    }
}

/// Creates a runtime for tests against a real server: two worker threads and real time.
///
/// # Errors
/// If the runtime cannot be built.
pub fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()
}

/// More than one, because tests spend most of their time waiting.
const PER_PROCESSOR: usize = 3;

/// Runs `trials` as a test binary, each on its own runtime.
///
/// Tests that need an absent ability are listed as ignored, with the reason. `--test-threads` defaults to three per
/// processor. A failure shows the log lines captured during the test. If `RUST_LOG` is set, logs go to stderr instead;
/// level `info` includes each test's duration.
pub fn main(trials: Vec<Trial>, runtime: fn() -> std::io::Result<Runtime>) -> ExitCode {
    main_with(trials, move |trial| Ok(runtime()?.block_on(trial.run())))
}

/// Like [`main`], for tests that need more than a runtime. `run` is called on each test's thread, and blocks on [`Trial::run`].
pub fn main_with(
    mut trials: Vec<Trial>,
    run: impl Fn(&Trial) -> std::io::Result<Outcome> + Clone + Send + 'static,
) -> ExitCode {
    let mut arguments = libtest_mimic::Arguments::from_args();
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    arguments.test_threads.get_or_insert(PER_PROCESSOR * processors);
    // Last, because each would otherwise leave the other threads idle until the slowest running test has ended.
    trials.sort_by_key(Trial::is_alone);
    let (server, log) = (Arc::new(RwLock::new(())), Log::begin());
    let tests = trials
        .into_iter()
        .map(|trial| as_test(trial, run.clone(), Arc::clone(&server), log.clone()))
        .collect();
    libtest_mimic::run(&arguments, tests).exit_code()
}

fn as_test(
    trial: Trial,
    run: impl Fn(&Trial) -> std::io::Result<Outcome> + Send + 'static,
    server: Arc<RwLock<()>>,
    log: Log,
) -> libtest_mimic::Trial {
    let kind = trial.absent().map(label);
    let name = trial.name().to_owned();
    let test = libtest_mimic::Trial::ignorable_test(name, move || {
        // Lock outside the runtime, so that waiting does not count towards the test's timeout.
        let (_exclusive, _shared);
        if trial.is_alone() {
            _exclusive = server.write();
        } else {
            _shared = server.read();
        }
        let (start, lines) = (Instant::now(), log.count());
        let outcome = run(&trial)?;
        tracing::info!(trial = trial.name(), seconds = start.elapsed().as_secs_f32(), "ended");
        match outcome {
            Outcome::Passed => Ok(Completion::Completed),
            // The reason comes last, because CI systems show the end of the output.
            Outcome::Failed(reason) => {
                Err(format!("logs of all tests during this one:\n{}{reason}", log.since(lines)).into())
            }
            // `--include-ignored` asked for a test that cannot run.
            Outcome::Absent(absent) if trial.absent().is_some() => Err(Skipped(absent).into()),
            Outcome::Absent(absent) => Ok(Completion::ignored_with(label(&absent))),
        }
    });
    match kind {
        Some(kind) => test.with_kind(kind).with_ignored_flag(true),
        None => test,
    }
}

fn label(absent: &Absent) -> String {
    format!("absent: {}, {}", absent.what, absent.reason)
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("non-string payload")
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn outcome_of(error: fn() -> BoxError) -> Outcome {
        let body: Body = Arc::new(move || Box::pin(async move { Err(error()) }));
        Trial::new("topic::test", Duration::from_secs(5), body).run().await
    }

    #[tokio::test]
    async fn only_the_skip_error_reports_a_test_as_absent() {
        let absent = Absent { what: "Delay".to_owned(), reason: "no timers".to_owned() };
        assert_eq!(outcome_of(|| skip("Delay", "no timers")).await, Outcome::Absent(absent));
        assert_eq!(outcome_of(|| "no timers".into()).await, Outcome::Failed("no timers".to_owned()));
    }
}
