//! Lease mode, for handlers whose effect is outside the database.
//!
//! ```text
//! acquire ─► [prepare] ─► handler, with a heartbeat ─► begin ─ claim ─ check the token ─ own writes ─ commit ─► acknowledge
//! ```
//!
//! A message is `processing` while it has a live lease, and `done` once it has an inbox record. That record is the same in both
//! modes. Start at [`LeaseRouter`] and [`Consumer::leased`](crate::Consumer::leased). With
//! [`Consumer::verified`](crate::Consumer::verified), the program that the handler calls writes the record instead.

pub(crate) mod completion;
pub(crate) mod group;
pub(crate) mod handler;
pub(crate) mod heartbeat;
pub(crate) mod offload;
pub(crate) mod preparation;
mod route;
pub(crate) mod router;
pub(crate) mod stalled;
pub(crate) mod store;
pub(crate) mod verifying;

use std::sync::Arc;

use aftercommit_core::{ConsumerName, Message, MessageId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub(crate) use completion::Leasing;
pub use handler::{LeaseHandler, leased};
pub use preparation::Decision;
pub use router::LeaseRouter;
pub(crate) use store::{
    Acquisition, LeaseKey, LeaseState, LeaseStore, Lookup, LookupRequest, NotHeld, PastCall, new_token,
};
pub use verifying::{CalleeId, Throttled};
pub(crate) use verifying::{NoResponse, RECORD_WAIT, Refused, Unreachable};

/// The right to handle one message, for as long as the consumer's heartbeat renews it. Cheap to clone.
#[derive(Clone)]
pub struct Lease {
    pub(crate) key: Arc<LeaseKey>,
    pub(crate) attempt: Attempt,
    pub(crate) idempotency_key: MessageId,
    /// Whether the message's [preparation](LeaseHandler::prepare) has committed.
    pub(crate) is_prepared: bool,
    message: Arc<Message>,
    /// `None` if the call [needs no lease](LeaseHandler::callee).
    valid_until: Option<watch::Receiver<Instant>>,
}

/// What is known about a call before it begins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) number: u32,
    pub(crate) is_last: bool,
}

impl Lease {
    /// Describes a first delivery to a callee whose claim excludes every other. The database has no row for it.
    pub(crate) fn unrecorded(
        consumer: ConsumerName,
        id: MessageId,
        message: Arc<Message>,
        is_last: bool,
    ) -> Self {
        let key = Arc::new(LeaseKey { consumer, id: id.clone(), token: String::new() });
        let attempt = Attempt { number: 1, is_last };
        Self { key, attempt, idempotency_key: id, is_prepared: false, message, valid_until: None }
    }

    /// A UUID that is derived from the [consumer](Self::consumer) and the [message id](Self::message_id). It is the same on every
    /// attempt, so pass it to the external system, which can then drop repeats.
    ///
    /// It is the message id itself if 0.4.0 or an earlier release has attempted the message, and in a
    /// [verified](crate::Consumer::verified) consumer, whose callee may write it to the inbox record.
    #[must_use]
    pub fn idempotency_key(&self) -> &str {
        self.idempotency_key.as_str()
    }

    /// The id under which the inbox records the message.
    #[must_use]
    pub fn message_id(&self) -> &MessageId {
        &self.key.id
    }

    /// The consumer name under which the inbox records the message. After a rename, it is still the original one.
    #[must_use]
    pub fn consumer(&self) -> &ConsumerName {
        &self.key.consumer
    }

    /// The fencing token. It differs on every attempt, so it is not an idempotency key. It is empty for a call that
    /// [needs no lease](LeaseHandler::callee).
    #[must_use]
    pub fn token(&self) -> &str {
        &self.key.token
    }

    /// How often the message has been leased, from 1. Crashes count as well as failures.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt.number
    }

    /// Whether a transient failure would spend the retry policy's last attempt. One that the circuit breaker does not count spends
    /// none, so the last attempt can repeat.
    #[must_use]
    pub const fn is_last_attempt(&self) -> bool {
        self.attempt.is_last
    }

    /// Whether an earlier attempt may have had its effect. It is always true for a call that [needs no lease](LeaseHandler::callee),
    /// because a crash leaves no trace of that.
    #[must_use]
    pub const fn may_have_run(&self) -> bool {
        self.attempt.number > 1 || self.valid_until.is_none()
    }

    /// The message.
    #[must_use]
    pub fn message(&self) -> &Message {
        &self.message
    }

    /// Whether another instance has taken over, or could have because no renewal succeeded in time. Once true, it stays true.
    ///
    /// The handler should then start no further effect and return. A transient error then spends no attempt, unless the
    /// process was merely too busy to renew. A success is committed only if no instance has taken over.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.valid_until.as_ref().is_some_and(|until| Instant::now() >= *until.borrow())
    }

    /// Waits until [`is_lost`](Self::is_lost).
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn lost(&self) {
        let Some(mut valid_until) = self.valid_until.clone() else { return std::future::pending().await };
        while !self.is_lost() {
            let deadline = *valid_until.borrow_and_update();
            if let Ok(Err(_heartbeat_ended)) = timeout_at(deadline, valid_until.changed()).await {
                tokio::time::sleep_until(deadline).await;
            }
        }
    }
}

impl std::fmt::Debug for Lease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lease")
            .field("key", &self.key)
            .field("attempt", &self.attempt.number)
            .finish_non_exhaustive()
    }
}
