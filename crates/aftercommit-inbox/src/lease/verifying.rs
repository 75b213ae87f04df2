//! What a lease handler tells its consumer about the program that it calls, and about how a call ended.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aftercommit_core::{BoxFuture, Failure};

/// How long an inbox record may follow its successful call.
pub const RECORD_WAIT: Duration = Duration::from_secs(10);

/// Identifies a program whose whole effect is the transaction that claims its messages; see
/// [`LeaseHandler::callee`](super::LeaseHandler::callee).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CalleeId(u64);

impl CalleeId {
    /// Creates an id that differs from every other in this process.
    #[must_use]
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The [source](Failure::with_source) of a transient failure whose call may have succeeded, as after a lost connection.
///
/// A [verified](crate::Consumer::verified) consumer then accepts the message's inbox record as proof that it has.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("the request may still take effect")]
#[non_exhaustive]
pub struct NoResponse {
    /// Whether the callee may still be working, as after a timeout. The next attempt then waits for one lease duration.
    pub may_be_running: bool,
}

impl NoResponse {
    /// Creates the error.
    #[must_use]
    pub const fn new(may_be_running: bool) -> Self {
        Self { may_be_running }
    }
}

/// The [source](Failure::with_source) of a transient failure that asks for fewer calls, as HTTP's status 429 does.
///
/// The message runs again after its [delay](Failure::retry_after), or else within 5 s. It spends no attempt, and is
/// no failure for the circuit breaker. In lease mode, its lane also takes no other message for a second.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("the call was throttled")]
#[non_exhaustive]
pub struct Throttled;

/// The source of a poison failure that the callee's deployment may have caused instead of the message, as with HTTP's status 400.
///
/// It counts for the circuit breaker. If that opens before a message succeeds, the dead letter runs again.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(String);

impl Refused {
    /// Creates such a failure.
    #[must_use]
    pub fn failure(reason: String) -> Failure {
        Failure::poison(reason.clone()).with_source(Self(reason))
    }
}

type Probe = dyn Fn() -> BoxFuture<'static, Result<(), Failure>> + Send + Sync;

/// The source of an infrastructure failure that may affect only this instance, whose callee accepts no connection.
///
/// If it lasts, the instance leaves its source to the others until a probe succeeds.
#[derive(Clone, thiserror::Error)]
#[error("{reason}")]
pub struct Unreachable {
    reason: String,
    pub(crate) probe: Arc<Probe>,
}

impl Unreachable {
    /// Creates such a failure. `probe` finds out whether the callee is available, without sending it a message.
    pub fn failure(
        reason: String,
        probe: impl Fn() -> BoxFuture<'static, Result<(), Failure>> + Send + Sync + 'static,
    ) -> Failure {
        Failure::infrastructure(reason.clone()).with_source(Self { reason, probe: Arc::new(probe) })
    }
}

impl fmt::Debug for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unreachable").field("reason", &self.reason).finish_non_exhaustive()
    }
}
