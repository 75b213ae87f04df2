//! Process termination signals.

/// Waits for SIGINT (Ctrl-C) or SIGTERM, which service managers and container runtimes send.
///
/// Pass it to [`Consumer::run`](crate::Consumer::run) or [`Running::until`](crate::Running::until). Once it has been
/// polled, these signals no longer terminate the process, even after the future is dropped.
///
/// # Cancel safety
/// Cancel safe.
pub async fn shutdown_signal() {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        // If no handler can be installed, SIGTERM keeps its default action and terminates the process.
        if let Ok(mut term) = signal(SignalKind::terminate()) {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = term.recv() => {}
            }
            return;
        }
    }
    let _ = tokio::signal::ctrl_c().await;
}
