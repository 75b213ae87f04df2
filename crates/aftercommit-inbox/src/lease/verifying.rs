//! The errors that tell a consumer how a call ended, and how long a [verified](crate::Consumer::verified) one waits for a record.

use std::time::Duration;

/// How long an inbox record may follow its successful call.
pub const RECORD_WAIT: Duration = Duration::from_secs(10);

/// The [source](aftercommit_core::Failure::with_source) of a transient failure whose call may have succeeded, as after a timeout.
///
/// A [verified](crate::Consumer::verified) consumer then accepts the message's inbox record as proof that it has.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("the request may still take effect")]
#[non_exhaustive]
pub struct NoResponse;

/// The [source](aftercommit_core::Failure::with_source) of a transient failure that asks for fewer calls, as HTTP's status 429 does.
///
/// The message runs again after its [delay](aftercommit_core::Failure::retry_after), or else within 5 s. It spends no attempt, and is
/// no failure for the circuit breaker. In lease mode, its lane also takes no other message for a second.
#[derive(Clone, Copy, Debug, Default, thiserror::Error)]
#[error("the call was throttled")]
#[non_exhaustive]
pub struct Throttled;
