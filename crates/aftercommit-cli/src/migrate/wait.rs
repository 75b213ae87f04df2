//! Reports the lock that a slow migration is waiting for.

use std::time::Duration;

use crate::output;

/// A migration that takes this long is probably blocked.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// Runs `operation` to completion. If it is slow, prints the result of `blocker` once.
pub(super) async fn with_notice<T>(
    operation: impl Future<Output = T>,
    blocker: impl AsyncFnOnce() -> String,
) -> T {
    let mut operation = std::pin::pin!(operation);
    tokio::select! {
        done = &mut operation => return done,
        () = tokio::time::sleep(NOTICE_AFTER) => {}
    }
    let notice = async { output::err(format!("waiting for a lock: {}", blocker().await)) };
    // Keep polling the operation, so that a slow `blocker` does not delay it.
    tokio::select! {
        done = &mut operation => return done,
        () = notice => {}
    }
    operation.await
}
