//! Classifies failed publishes.

use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};
use aftercommit_core::{BrokerError, Destination, PublishError};
use pulsar::error::ConnectionError;
use pulsar::proto::ServerError as Code;
use pulsar::{CommandSendReceipt, Error};

use crate::error::{code, connection, reason};
use crate::message;

const NO_TOPIC: &str = "the topic does not exist, and publishing does not create it";

/// Why a message was not confirmed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// Rejected locally, before sending.
    #[error("{0}")]
    TooLarge(String),
    #[error("{0}")]
    Missing(&'static str),
    #[error("the topic has neither a subscription nor retention")]
    Unroutable,
    #[error(
        "the topic has no subscription, and this role cannot read its retention, so the message could be lost; declare a \
         subscription, or set assume_retention=true in the URL"
    )]
    HiddenRetention,
    /// The broker or its REST API is unreachable or denied access.
    #[error(transparent)]
    Connect(BrokerError),
    /// The broker refused to create a producer.
    #[error("{}", reason(.0))]
    OpenProducer(Error),
    /// The broker rejected the message and did not store it.
    #[error("{0}")]
    Rejected(String),
    /// The client library reported an error for the message.
    #[error("{}", reason(.0))]
    Library(Error),
    /// The producer or its connection closed before the receipt arrived.
    #[error("the broker closed the producer, or the connection was lost")]
    Ended,
    #[error("no receipt by the deadline{0}")]
    TimedOut(String),
}

impl Failure {
    pub(super) const fn missing() -> Self {
        Self::Missing(NO_TOPIC)
    }

    pub(super) const fn missing_subscription() -> Self {
        Self::Missing(
            "the consumer's subscription to this topic is missing, so the message would be lost; declare the subscription",
        )
    }

    /// The library reports a rejected message as an unexpected response, with the command in `Debug` format.
    pub(super) fn from_library(error: Error) -> Self {
        match connection(&error) {
            Some(ConnectionError::UnexpectedResponse(text)) => Self::Rejected(refusal_text(text)),
            _ => Self::Library(error),
        }
    }

    pub(super) fn timed_out(why: Option<String>) -> Self {
        Self::TimedOut(why.map(|why| format!(" ({why})")).unwrap_or_default())
    }

    pub(super) fn into_error(self, destination: Destination) -> PublishError {
        let reason = self.to_string();
        let refused = |destination, reason, later| PublishError::Refused { destination, reason, later };
        match self {
            Self::TooLarge(reason) => PublishError::TooLarge { destination, reason },
            Self::Connect(error) if error.is_retryable() => {
                PublishError::Unknown { destination, reason, source: Some(Box::new(error)) }
            }
            Self::Unroutable => PublishError::Unroutable { destination },
            Self::Missing(_) | Self::HiddenRetention | Self::Connect(_) | Self::Rejected(_) => {
                refused(destination, reason, true)
            }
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

/// Whether a refused producer may be accepted later. `None` if the code is not a definite refusal.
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

/// The broker's message, with an explanation for the less obvious codes.
fn explained(error: &Error) -> String {
    let meaning = match code(error) {
        Some(Code::TopicNotFound) => NO_TOPIC,
        Some(Code::TopicTerminatedError) => "the topic is terminated and accepts no more messages",
        Some(Code::IncompatibleSchema) => {
            "the topic's namespace requires a schema, and this publisher sends messages without one"
        }
        Some(Code::ProducerBlockedQuotaExceededError | Code::ProducerBlockedQuotaExceededException) => {
            "the topic is full: its backlog quota is exceeded"
        }
        _ => return reason(error),
    };
    format!("{meaning} ({})", reason(error))
}

/// Extracts the message and code from a `Debug`-formatted rejection, for display only.
fn refusal_text(text: &str) -> String {
    let parts = text
        .split_once(", message: \"")
        .and_then(|(before, rest)| Some((before.rsplit_once("error: ")?.1, rest.split_once('"')?.0)));
    let text = parts.map(|(code, message)| format!("{message} ({code})"));
    readable(text.as_deref().unwrap_or("the broker did not store the message"), MAX_FIELD)
}

/// The message's position, from its receipt.
pub(super) fn position(receipt: CommandSendReceipt, partition: Option<u32>) -> Option<String> {
    let mut id = receipt.message_id?;
    // The broker omits the partition number.
    id.partition = partition.and_then(|number| i32::try_from(number).ok()).or(id.partition);
    Some(message::position(&id))
}

#[cfg(test)]
mod tests;
