//! Repeats a step of the startup while a server is unavailable.

use std::time::Duration;

use aftercommit_core::driver::{backoff, chain, inert};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{ServiceError, ServiceHandle};

const FIRST_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(5);

/// Why a startup has ended early.
pub(super) enum Halt {
    Shutdown,
    Failed(ServiceError),
}

impl Halt {
    /// A shutdown is no error.
    pub(super) fn into_result(self) -> Result<(), ServiceError> {
        match self {
            Self::Shutdown => Ok(()),
            Self::Failed(error) => Err(error),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Retry {
    /// `None` waits for ever.
    deadline: Option<Instant>,
    /// Applied to an error before it is classified and reported.
    explain: fn(ServiceError) -> ServiceError,
}

impl Retry {
    pub(super) const FOR_EVER: Self = Self { deadline: None, explain: std::convert::identity };

    pub(super) fn within(max_wait: Duration, explain: fn(ServiceError) -> ServiceError) -> Self {
        Self { deadline: Instant::now().checked_add(max_wait), explain }
    }

    /// Repeats `step` while its error is retryable. A shutdown ends the backoff, and lets a running step
    /// finish.
    pub(super) async fn run<T, F>(self, handle: &ServiceHandle, step: impl Fn() -> F) -> Result<T, Halt>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        self.run_until(&handle.stop, handle, step).await
    }

    /// Like [`run`](Self::run), with `stop` in place of the shutdown.
    pub(super) async fn run_until<T, F>(
        self,
        stop: &CancellationToken,
        handle: &ServiceHandle,
        step: impl Fn() -> F,
    ) -> Result<T, Halt>
    where
        F: Future<Output = Result<T, ServiceError>>,
    {
        let mut failures = 0_u32;
        loop {
            let error = match step().await {
                Ok(value) => {
                    handle.state().start_error = None;
                    return Ok(value);
                }
                Err(error) => (self.explain)(error),
            };
            let remaining = self.remaining();
            if !error.is_retryable() || remaining.is_zero() {
                return Err(Halt::Failed(error));
            }
            let reason = chain(&error);
            tracing::warn!("waiting for a server: {}", inert(&reason));
            handle.state().start_error = Some(reason);
            let delay = backoff::delay(failures, FIRST_DELAY, MAX_DELAY).min(remaining);
            stop.run_until_cancelled(sleep(delay)).await.ok_or(Halt::Shutdown)?;
            failures = failures.saturating_add(1);
        }
    }

    fn remaining(self) -> Duration {
        self.deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(Instant::now()))
    }
}
