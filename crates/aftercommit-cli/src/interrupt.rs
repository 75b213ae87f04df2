use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::error::CliError;
use crate::output;

/// Signals so close to the first are the same wish: `timeout` signals the process and then its group.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// Who waits so long is told for whom.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// What a run of processes does at the first of them.
pub(crate) const CLEANING_UP: &str = "ending its processes and removing what it made";

/// Ready at each Ctrl-C, Ctrl-\, SIGTERM or end of the terminal after this call. From then on those signals no longer end
/// the process by themselves: it is cleaning up, which is said.
pub(crate) fn interrupted(operation: &'static str) -> Result<impl AsyncFnMut(), CliError> {
    let wait = |kind| signal(kind).map_err(CliError::context("waiting for signals"));
    let mut int = wait(SignalKind::interrupt())?;
    let mut quit = wait(SignalKind::quit())?;
    let mut term = wait(SignalKind::terminate())?;
    // `nohup` ignores it, and a run that was to outlive its terminal does.
    let mut hangup = if ignores(SignalKind::hangup()) { None } else { Some(wait(SignalKind::hangup())?) };
    let mut received_first = false;
    let mut listening: Option<Instant> = None;
    Ok(async move || {
        // Since when a second one is waited for. What is there by then came with the first, however late that was heard.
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
                    "interrupted: {operation}; another Ctrl-C, a second or more after this one, ends it at once"
                ));
                return;
            };
            if since.elapsed() >= DEBOUNCE {
                output::err("interrupted again: ending at once");
                return;
            }
        }
    })
}

/// Does what can be ended at any point: the first signal asks it to stop, which `action` describes, and the second one ends it.
pub(crate) async fn stoppable(
    action: &'static str,
    operation: impl AsyncFnOnce(&CancellationToken) -> Result<u8, CliError>,
) -> Result<u8, CliError> {
    let mut interrupted = interrupted(action)?;
    let stop = CancellationToken::new();
    let twice = async {
        interrupted().await;
        stop.cancel();
        interrupted().await;
    };
    tokio::select! {
        done = operation(&stop) => done,
        () = twice => Err(CliError::Interrupted),
    }
}

/// What is done unless somebody interrupts it, which must lose nothing. Who waits for long is told for whom.
pub(crate) async fn unless_stopped<T>(
    stop: &CancellationToken,
    target: &str,
    operation: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let notice = async {
        tokio::time::sleep(NOTICE_AFTER).await;
        output::err(format!("waiting for {target}"));
        std::future::pending().await
    };
    tokio::select! {
        done = stop.run_until_cancelled(operation) => done.unwrap_or(Err(CliError::Interrupted)),
        never = notice => never,
    }
}

async fn next(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether whoever started this program made it ignore a signal. Known on Linux alone.
fn ignores(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    u32::try_from(kind.as_raw_value() - 1).is_ok_and(|bit| mask >> bit & 1 == 1)
}
