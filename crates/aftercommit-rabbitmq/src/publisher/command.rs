//! A publish on its way to the task that owns the channel.

use aftercommit_core::{Destination, PublishError, Receipt};
use tokio::sync::oneshot;

use crate::message::Prepared;

/// A publish request sent to the supervisor.
pub(super) struct Command {
    pub(super) destination: Destination,
    pub(super) prepared: Prepared,
    pub(super) nonce: String,
    pub(super) reply: oneshot::Sender<Result<Receipt, PublishError>>,
    /// Publishes that follow this one on the same channel, or are not sent.
    pub(super) following: Vec<Self>,
}

impl Command {
    /// Fails a publish that was not sent.
    pub(super) fn fail(self, error: impl FnOnce(Destination) -> PublishError) {
        // The caller may have timed out.
        let _ = self.reply.send(Err(error(self.destination)));
    }
}
