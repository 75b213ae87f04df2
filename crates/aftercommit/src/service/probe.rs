//! Makes readiness follow a server that an idle service does not use.

use std::error::Error;
use std::time::Duration;

use aftercommit_core::Signal;
use aftercommit_core::driver::chain;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps the signal down while `connect` fails. Never returns.
pub(super) async fn run<T, E, F>(signal: Signal, connect: impl Fn() -> F)
where
    E: Error + 'static,
    F: Future<Output = Result<T, E>>,
{
    loop {
        sleep(INTERVAL).await;
        match timeout(TIMEOUT, connect()).await {
            Ok(Ok(_)) => signal.set_up(),
            Ok(Err(error)) => signal.set_down(chain(&error)),
            Err(_) => signal.set_down(format!("no connection within {TIMEOUT:?}")),
        }
    }
}
