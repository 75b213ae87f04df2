//! The commands that a message's lease task accepts, and the handle that sends them.

use aftercommit_core::driver::budget::Buffered;
use aftercommit_core::driver::identity::batch_member::BatchMember;
use aftercommit_core::{Redelivered, SettleError, Settled};
use tokio::sync::{mpsc, oneshot};

use super::orderly::Place;
use crate::error::ClientError;

/// A received message whose lease is being renewed.
#[derive(Debug)]
pub(super) struct Leased {
    pub(super) message: Buffered,
    pub(super) redelivered: Redelivered,
    pub(super) member: Option<BatchMember>,
    pub(super) lease: LeaseHandle,
}

pub(super) type Commands = mpsc::UnboundedSender<Command>;

#[derive(Debug)]
pub(super) enum Command {
    Ack(oneshot::Sender<Result<Settled, SettleError>>),
    /// The source is closing.
    Release(oneshot::Sender<Result<(), ClientError>>),
    /// The handle was dropped: stop renewing.
    Abandon,
}

/// The right to settle one message.
#[derive(Debug)]
pub(super) struct LeaseHandle {
    /// Closed once the lease task has ended.
    pub(super) commands: Commands,
    /// Only a message of an orderly group has one.
    pub(super) place: Option<Place>,
}

impl LeaseHandle {
    pub(super) const fn lost() -> SettleError {
        SettleError::lost("the invisible time has ended, or the source was closed")
    }

    pub(super) fn is_lost(&self) -> bool {
        let has_ended = self.commands.is_closed();
        // In an orderly group, the broker also redelivers the messages behind a lost one.
        has_ended || self.place.as_ref().is_some_and(Place::is_behind_lost)
    }

    pub(super) fn is(&self, commands: &Commands) -> bool {
        self.commands.same_channel(commands)
    }

    pub(super) async fn ack(&self) -> Result<Settled, SettleError> {
        let (reply, result) = oneshot::channel();
        self.commands.send(Command::Ack(reply)).map_err(|_| Self::lost())?;
        result.await.unwrap_or_else(|_| Err(Self::lost()))
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Abandon);
    }
}

/// Returns a message to the broker. A lease that has already ended is not an error.
pub(super) async fn release(commands: Commands) -> Result<(), ClientError> {
    let (reply, result) = oneshot::channel();
    let _ = commands.send(Command::Release(reply));
    result.await.unwrap_or(Ok(()))
}
