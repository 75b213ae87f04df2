//! Maps the broker's response to the result of a publish.

use aftercommit_core::{Destination, PublishError, Receipt};
use tokio::sync::oneshot;

use crate::client::wire::Captured;
use crate::error::{code, reason, reply_code};

/// The broker's confirm, before returns are taken into account.
pub(super) enum Confirm {
    Ack,
    Nack,
    /// The channel is not in confirm mode. This should never happen.
    NotRequested,
}

/// A completed publish.
pub(super) struct Outcome {
    pub(super) destination: Destination,
    pub(super) nonce: String,
    pub(super) reply: oneshot::Sender<Result<Receipt, PublishError>>,
    pub(super) result: Result<Confirm, lapin::Error>,
}

impl Outcome {
    /// Whether the broker closed the channel while this publish was in flight.
    pub(super) fn was_in_flight_at_close(&self) -> bool {
        self.result.as_ref().is_err_and(|error| reply_code(error).is_some())
    }

    /// Sends the result to the caller. `alone` means that no other publish was in flight.
    pub(super) fn respond(self, captured: &Captured, alone: bool) {
        let Self { destination, nonce, reply, result } = self;
        let returned = captured.take_returned(&nonce);
        let response = match result {
            // A return is final, whatever happened to the channel afterwards.
            _ if returned => Err(PublishError::Unroutable { destination }),
            Ok(Confirm::Ack) => Ok(Receipt::new(destination, None)),
            Ok(Confirm::Nack) => {
                let reason = "negative confirm: a queue is full or has failed".to_owned();
                Err(PublishError::Refused { destination, reason, later: true })
            }
            Ok(Confirm::NotRequested) => {
                let reason = "the channel is not in confirm mode".to_owned();
                Err(PublishError::Unknown { destination, reason, source: None })
            }
            Err(error) => Err(failed(destination, error, alone)),
        };
        // The caller may have timed out.
        let _ = reply.send(response);
    }
}

fn failed(destination: Destination, error: lapin::Error, alone: bool) -> PublishError {
    let reason = reason(&error);
    match reply_code(&error) {
        Some(code) if alone && error.is_amqp_soft_error() => {
            // 406 means a forged user id or a body over the server's limit, so a retry would fail too.
            PublishError::Refused { destination, reason, later: code != code::PRECONDITION_FAILED }
        }
        _ => PublishError::Unknown { destination, reason, source: Some(Box::new(error)) },
    }
}
