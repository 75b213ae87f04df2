//! The common start and shutdown of all child processes.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use aftercommit_core::driver::chain;
use futures_util::future::BoxFuture;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::checks::arrivals::START_MARKER;

/// Warnings, and Pulsar's deliveries, which its ordering check reads.
const LOGGED: &str = "warn,aftercommit_pulsar::source::session=trace";

/// Calls `start` until it succeeds or fails permanently, then runs until SIGTERM. `RUST_LOG` overrides the log filter.
pub(crate) async fn run<R, E, S, D>(
    start: impl Fn() -> S,
    is_retryable: impl Fn(&E) -> bool,
    until: impl FnOnce(R, BoxFuture<'static, ()>) -> D,
) -> ExitCode
where
    E: Error + 'static,
    S: Future<Output = Result<R, E>>,
    D: Future<Output = Result<(), E>>,
{
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(LOGGED));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
    eprintln!("{START_MARKER}{}", std::process::id());
    // Exit if the soak itself is killed.
    set_parent_process_death_signal(Some(Signal::KILL)).expect("a parent death signal");
    let mut term = signal(SignalKind::terminate()).expect("a SIGTERM handler");
    let starting = async {
        loop {
            match start().await {
                Ok(running) => return Ok(running),
                Err(error) if is_retryable(&error) => eprintln!("not started: {}", chain(&error)),
                Err(error) => return Err(error),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let started = tokio::select! {
        started = starting => started,
        _ = term.recv() => return ExitCode::SUCCESS,
    };
    let end = Box::pin(async move { term.recv().await.unwrap_or_default() });
    let ended = match started {
        Ok(running) => until(running, end).await,
        Err(error) => Err(error),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ended: {}", chain(&error));
            ExitCode::FAILURE
        }
    }
}
