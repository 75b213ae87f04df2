//! Signal handling: the first signal stops a command gracefully, and the second aborts it.

use std::time::{Duration, Instant};

use aftercommit_diagnostics::command::CommandError;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::output;

/// Signals this close to the first count as one, because `timeout` signals the process and then its group.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// How long an operation may block before the user is told what it waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

const PARENT_POLL: Duration = Duration::from_millis(100);

/// Enough to release the sources, so that a restarted application need not wait for their leases.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) const CLEANING_UP: &str = "stopping child processes and cleaning up";

/// Takes over SIGINT, SIGQUIT, SIGTERM and SIGHUP, and returns a closure that waits for the next of them. On the first,
/// it prints `operation`, which describes the cleanup.
pub(crate) fn interrupted(operation: &'static str) -> Result<impl AsyncFnMut(), CommandError> {
    let wait = |kind| signal(kind).map_err(CommandError::context("failed to install signal handlers"));
    let mut int = wait(SignalKind::interrupt())?;
    let mut quit = wait(SignalKind::quit())?;
    let mut term = wait(SignalKind::terminate())?;
    // Under `nohup`, SIGHUP stays ignored so that the command outlives its terminal.
    let mut hangup = if ignores(SignalKind::hangup()) { None } else { Some(wait(SignalKind::hangup())?) };
    let mut received_first = false;
    let mut listening: Option<Instant> = None;
    Ok(async move || {
        // The debounce starts when the wait for a second signal starts: signals queued by then arrived with the first.
        let since = received_first.then(|| *listening.get_or_insert_with(Instant::now));
        loop {
            tokio::select! {
                _ = int.recv() => {}
                _ = quit.recv() => {}
                _ = term.recv() => {}
                () = next(&mut hangup) => {}
            }
            let Some(since) = since else {
                received_first = true;
                output::err(format!(
                    "interrupted: {operation}; to exit immediately, wait a second and press Ctrl-C once more"
                ));
                return;
            };
            if since.elapsed() >= DEBOUNCE {
                output::err("interrupted again: exiting immediately");
                return;
            }
        }
    })
}

/// Runs an operation that is safe to abort. The first signal prints `action` and cancels the token; the second drops
/// the operation.
pub(crate) async fn stoppable(
    action: &'static str,
    operation: impl AsyncFnOnce(&CancellationToken) -> Result<u8, CommandError>,
) -> Result<u8, CommandError> {
    let mut interrupted = interrupted(action)?;
    let stop = CancellationToken::new();
    let twice = async {
        interrupted().await;
        stop.cancel();
        interrupted().await;
    };
    tokio::select! {
        done = operation(&stop) => done,
        () = twice => Err(CommandError::Interrupted),
    }
}

/// As [`stoppable`]. If `parent` exits, it also cancels the token, and then drops the operation after [`ORPHAN_TIMEOUT`].
pub(crate) async fn stoppable_child(
    parent: Option<u32>,
    action: &'static str,
    operation: impl AsyncFnOnce(&CancellationToken) -> Result<u8, CommandError>,
) -> Result<u8, CommandError> {
    let Some(parent) = parent else { return stoppable(action, operation).await };
    stoppable(action, async |stop| {
        let orphaned = async {
            // No notification of this is both portable and free of unsafe code.
            while std::os::unix::process::parent_id() == parent {
                tokio::time::sleep(PARENT_POLL).await;
            }
            output::warn(format!("the parent process {parent} has exited: {action}"));
            stop.cancel();
            tokio::time::sleep(ORPHAN_TIMEOUT).await;
        };
        tokio::select! {
            done = operation(stop) => done,
            () = orphaned => Err(CommandError::Interrupted),
        }
    })
    .await
}

/// Runs a cancel-safe operation until `stop` is cancelled. If it is slow, prints that it is waiting for `target`.
pub(crate) async fn unless_stopped<T>(
    stop: &CancellationToken,
    target: &str,
    operation: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let notice = async {
        tokio::time::sleep(NOTICE_AFTER).await;
        output::err(format!("waiting for {target}"));
        std::future::pending().await
    };
    tokio::select! {
        done = stop.run_until_cancelled(operation) => done.unwrap_or(Err(CommandError::Interrupted)),
        never = notice => never,
    }
}

async fn next(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether the signal was inherited as ignored. Always `false` outside Linux.
fn ignores(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    u32::try_from(kind.as_raw_value() - 1).is_ok_and(|bit| mask >> bit & 1 == 1)
}
