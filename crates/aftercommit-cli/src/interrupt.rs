use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::error::CliError;
use crate::output;

/// Signals so close to the first are the same wish: `timeout` signals the process and then its group.
const SAME: Duration = Duration::from_secs(1);

/// Who waits so long is told for whom.
const LONG: Duration = Duration::from_secs(5);

/// What a run of processes does at the first of them.
pub(crate) const REMOVING: &str = "ending its processes and removing what it made";

/// Ready at each Ctrl-C, Ctrl-\, SIGTERM or end of the terminal after this call. From then on those signals no longer end
/// the process by themselves: it is cleaning up, which is said.
pub(crate) fn interrupted(doing: &'static str) -> Result<impl AsyncFnMut(), CliError> {
    let wait = |kind| signal(kind).map_err(CliError::context("waiting for signals"));
    let mut int = wait(SignalKind::interrupt())?;
    let mut quit = wait(SignalKind::quit())?;
    let mut term = wait(SignalKind::terminate())?;
    // `nohup` ignores it, and a run that was to outlive its terminal does.
    let mut hangup = if ignores(SignalKind::hangup()) { None } else { Some(wait(SignalKind::hangup())?) };
    let mut heard = false;
    let mut listening: Option<Instant> = None;
    Ok(async move || {
        // Since when a second one is waited for. What is there by then came with the first, however late that was heard.
        let since = heard.then(|| *listening.get_or_insert_with(Instant::now));
        loop {
            tokio::select! {
                _ = int.recv() => {}
                _ = quit.recv() => {}
                _ = term.recv() => {}
                () = next(&mut hangup) => {}
            }
            let Some(since) = since else {
                heard = true;
                output::err(format!(
                    "interrupted: {doing}; another Ctrl-C, a second or more after this one, ends it at once"
                ));
                return;
            };
            if since.elapsed() >= SAME {
                output::err("interrupted again: ending at once");
                return;
            }
        }
    })
}

/// Does what can be ended at any point: the first signal asks it to stop, which `saying` describes, and the second one ends it.
pub(crate) async fn stoppable(
    saying: &'static str,
    doing: impl AsyncFnOnce(&CancellationToken) -> Result<u8, CliError>,
) -> Result<u8, CliError> {
    let mut interrupted = interrupted(saying)?;
    let stop = CancellationToken::new();
    let twice = async {
        interrupted().await;
        stop.cancel();
        interrupted().await;
    };
    tokio::select! {
        done = doing(&stop) => done,
        () = twice => Err(CliError::Interrupted),
    }
}

/// What is done unless somebody interrupts it, which must lose nothing. Who waits for long is told for whom.
pub(crate) async fn unless_stopped<T>(
    stop: &CancellationToken,
    whom: &str,
    doing: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let telling = async {
        tokio::time::sleep(LONG).await;
        output::err(format!("waiting for {whom}"));
        std::future::pending().await
    };
    tokio::select! {
        done = stop.run_until_cancelled(doing) => done.unwrap_or(Err(CliError::Interrupted)),
        never = telling => never,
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
