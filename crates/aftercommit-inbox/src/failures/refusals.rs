//! Replays the dead letters that turn out to have been the start of an outage.
//!
//! A [refused](crate::lease::Refused) message is dead-lettered at once. If the circuit breaker then opens before any message succeeds,
//! the callee refuses everything, and the message waits for the repair like the later ones.

use std::sync::Arc;

use aftercommit_core::MessageId;
use aftercommit_core::driver::{chain, inert};
use tokio::sync::{mpsc, oneshot};

use crate::lane::context::Context;

struct Refusal {
    id: MessageId,
    breaker_opened: oneshot::Receiver<()>,
}

/// The lanes' end of the queue of such dead letters. It has fewer than the breaker's threshold for each series of failures.
pub(crate) struct Refusals(mpsc::UnboundedSender<Refusal>);

/// The other end.
pub(crate) struct Replayer(mpsc::UnboundedReceiver<Refusal>);

pub(crate) fn refusals() -> (Refusals, Replayer) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Refusals(sender), Replayer(receiver))
}

impl Refusals {
    /// Follows the commit of the dead letter.
    pub(crate) fn add(&self, id: MessageId, breaker_opened: oneshot::Receiver<()>) {
        // If the run has ended, the dead letter is left to the operator.
        let _ = self.0.send(Refusal { id, breaker_opened });
    }
}

impl Replayer {
    /// Runs until the run stops. It replays one at a time, in the order of their failures and so in that of each key.
    pub(crate) async fn run(mut self, context: Arc<Context>) {
        let Some(auto_replays) = context.auto_replays() else { return };
        while let Some(id) = context.stop.run_until_cancelled(self.next()).await.flatten() {
            match auto_replays.replay_refused(&id).await {
                Ok(()) => context.storage.schedule.poll_within(std::time::Duration::ZERO),
                Err(error) => tracing::warn!(
                    consumer = %context.consumer, message_id = %inert(&id), error = %inert(chain(&error)),
                    "failed to replay a dead letter from the start of an outage; replay it with `aftercommit dlq replay`"
                ),
            }
        }
    }

    async fn next(&mut self) -> Option<MessageId> {
        loop {
            let refusal = self.0.recv().await?;
            if refusal.breaker_opened.await.is_ok() {
                return Some(refusal.id);
            }
        }
    }
}
