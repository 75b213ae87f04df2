//! What it means that a publish had no positive answer.

use aftercommit_core::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::{BrokerError, Destination, PublishError};
use pulsar::error::ConnectionError;
use pulsar::proto::ServerError as Code;
use pulsar::{CommandSendReceipt, Error};

use crate::error::{code, connection, reason};
use crate::message;

/// Why a message was not confirmed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// A check of ours found it.
    #[error("{0}")]
    TooLarge(String),
    #[error("{0}")]
    Missing(&'static str),
    /// There was no way to the broker, or none for us.
    #[error(transparent)]
    Connect(BrokerError),
    /// The broker did not let us open a producer.
    #[error("{}", reason(.0))]
    OpenProducer(Error),
    /// The broker answered that it did not keep it.
    #[error("{0}")]
    Rejected(String),
    /// The library reported this for it.
    #[error("{}", reason(.0))]
    Library(Error),
    /// The producer or its connection ended before the answer.
    #[error("the broker closed the producer, or the connection ended")]
    Ended,
    #[error("no answer by the deadline{0}")]
    TimedOut(String),
}

impl Failure {
    pub(super) const fn missing() -> Self {
        Self::Missing("the topic does not exist, and is not made by publishing to it")
    }

    pub(super) const fn missing_subscription() -> Self {
        Self::Missing(
            "its consumer's subscription is missing there, so nobody would have it: declare the subscription",
        )
    }

    /// The library takes the broker's refusal of a message for an answer that it does not expect, and writes it out.
    pub(super) fn from_library(error: Error) -> Self {
        match connection(&error) {
            Some(ConnectionError::UnexpectedResponse(text)) => Self::Rejected(refusal_text(text)),
            _ => Self::Library(error),
        }
    }

    pub(super) fn timed_out(why: Option<String>) -> Self {
        Self::TimedOut(why.map(|why| format!(" ({why})")).unwrap_or_default())
    }

    /// The answer to who published it.
    pub(super) fn into_error(self, destination: Destination) -> PublishError {
        let reason = self.to_string();
        let refused = |destination, reason, later| PublishError::Refused { destination, reason, later };
        match self {
            Self::TooLarge(reason) => PublishError::TooLarge { destination, reason },
            Self::Connect(error) if error.is_retryable() => {
                PublishError::Unknown { destination, reason, source: Some(Box::new(error)) }
            }
            Self::Missing(_) | Self::Connect(_) | Self::Rejected(_) => refused(destination, reason, true),
            Self::OpenProducer(error) => match is_retryable_refusal(code(&error)) {
                Some(later) => refused(destination, explained(&error), later),
                None => PublishError::Unknown { destination, reason, source: Some(Box::new(error)) },
            },
            Self::Library(error) => {
                PublishError::Unknown { destination, reason, source: Some(Box::new(error)) }
            }
            Self::Ended | Self::TimedOut(_) => PublishError::Unknown { destination, reason, source: None },
        }
    }
}

/// Whether a producer that the broker does not let us open may be opened later; `None`: it does not say.
const fn is_retryable_refusal(code: Option<Code>) -> Option<bool> {
    match code {
        Some(
            Code::TopicNotFound
            | Code::TopicTerminatedError
            | Code::AuthenticationError
            | Code::AuthorizationError
            | Code::ProducerBlockedQuotaExceededError
            | Code::ProducerBlockedQuotaExceededException
            | Code::ProducerBusy
            | Code::ProducerFenced
            | Code::IncompatibleSchema
            | Code::NotAllowedError,
        ) => Some(true),
        Some(Code::InvalidTopicName) => Some(false),
        _ => None,
    }
}

/// The broker's words, with what they mean where that is not plain.
fn explained(error: &Error) -> String {
    let meaning = match code(error) {
        Some(Code::TopicNotFound) => "the topic does not exist, and is not made by publishing to it",
        Some(Code::TopicTerminatedError) => "the topic is terminated: it takes no message any more",
        Some(Code::IncompatibleSchema) => {
            "the topic's namespace takes messages with a schema only, and these have none"
        }
        Some(Code::ProducerBlockedQuotaExceededError | Code::ProducerBlockedQuotaExceededException) => {
            "the topic is full: its backlog quota is exceeded"
        }
        _ => return reason(error),
    };
    format!("{meaning} ({})", reason(error))
}

/// What is for a person in a refusal that is written out: nothing is decided by it.
fn refusal_text(text: &str) -> String {
    let parts = text
        .split_once(", message: \"")
        .and_then(|(before, rest)| Some((before.rsplit_once("error: ")?.1, rest.split_once('"')?.0)));
    let text = parts.map(|(code, message)| format!("{message} ({code})"));
    readable(text.as_deref().unwrap_or("the broker did not keep it"), MAX_FIELD)
}

/// The place that the receipt names.
pub(super) fn position(receipt: CommandSendReceipt, partition: Option<u32>) -> Option<String> {
    let mut id = receipt.message_id?;
    // The broker leaves out which partition it is.
    id.partition = partition.and_then(|number| i32::try_from(number).ok()).or(id.partition);
    Some(message::position(&id))
}

#[cfg(test)]
mod tests;
