//! Classifies failed publishes.

use aftercommit_core::{Destination, PublishError};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;

use crate::error::{code, code_text, reason};

/// Why a record was not confirmed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The client did not accept the record.
    NotSent(KafkaError),
    /// The delivery report was an error.
    Sent { error: KafkaError, cause: Option<String> },
    /// No delivery report arrived by the deadline.
    TimedOut { cause: Option<String> },
    /// The client lost its broker list and will never report.
    BrokersLost,
}

impl Failure {
    pub(super) const fn sent(error: KafkaError, cause: Option<String>) -> Self {
        Self::Sent { error, cause }
    }

    /// Whether the record might be accepted in a batch of its own. The broker stored nothing of the rejected batch.
    pub(super) fn is_batch_error(&self) -> bool {
        let Self::Sent { error, .. } = self else { return false };
        matches!(
            code(error),
            Some(
                Code::MessageSizeTooLarge
                    | Code::MessageBatchTooLarge
                    | Code::InvalidRecord
                    | Code::InvalidDifferentRecord
                    | Code::InvalidTimestamp
            )
        )
    }

    /// Whether the broker refused the record for its size.
    pub(super) fn is_too_large(&self) -> bool {
        matches!(self, Self::Sent { error, .. } if verdict(code(error)) == Verdict::TooLarge)
    }

    pub(super) fn into_error(self, destination: Destination) -> PublishError {
        let (error, cause, is_sent) = match self {
            Self::NotSent(error) => (error, None, false),
            Self::Sent { error, cause } => (error, cause, true),
            Self::TimedOut { cause } => {
                let reason = with_cause("no acknowledgement within the publish deadline".to_owned(), cause);
                return PublishError::Unknown { destination, reason, source: None };
            }
            Self::BrokersLost => {
                let reason =
                    "no acknowledgement: the client lost its broker list and was replaced".to_owned();
                return PublishError::Unknown { destination, reason, source: None };
            }
        };
        match verdict(code(&error)) {
            Verdict::TooLarge => PublishError::TooLarge { destination, reason: reason(&error) },
            Verdict::Refused { later } => {
                let reason = explained(&error);
                PublishError::Refused { destination, reason, later }
            }
            Verdict::Unknown if is_sent => {
                let reason = with_cause(reason(&error), cause);
                PublishError::Unknown { destination, reason, source: Some(Box::new(error)) }
            }
            Verdict::Unknown => {
                let reason = format!("not sent: {}", explained(&error));
                PublishError::Refused { destination, reason, later: true }
            }
        }
    }
}

fn with_cause(reason: String, cause: Option<String>) -> String {
    match cause {
        Some(cause) => format!("{reason} ({cause})"),
        None => reason,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    TooLarge,
    Refused {
        later: bool,
    },
    /// The record may have been stored.
    Unknown,
}

/// Any code that does not prove that the record was not stored is `Unknown`.
const fn verdict(code: Option<Code>) -> Verdict {
    match code {
        Some(Code::MessageSizeTooLarge | Code::MessageBatchTooLarge) => Verdict::TooLarge,
        Some(
            Code::UnknownTopic
            | Code::UnknownTopicOrPartition
            | Code::UnknownTopicId
            | Code::UnknownPartition
            | Code::TopicAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            // Raised before the append, unlike `NotEnoughReplicasAfterAppend`.
            | Code::NotEnoughReplicas
            | Code::PolicyViolation,
        ) => Verdict::Refused { later: true },
        Some(
            Code::InvalidTopic
            | Code::InvalidRecord
            | Code::InvalidTimestamp
            | Code::InvalidMessage
            | Code::UnsupportedCompressionType,
        ) => Verdict::Refused { later: false },
        _ => Verdict::Unknown,
    }
}

/// The client's error text, with an explanation where that is unclear.
fn explained(error: &KafkaError) -> String {
    let meaning = match code(error) {
        Some(Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::UnknownTopicId) => {
            "the topic does not exist, and publishing does not create it"
        }
        Some(Code::UnknownPartition) => "the topic has no partition with the number given as the routing key",
        Some(Code::TopicAuthorizationFailed) => "no permission to write to the topic",
        Some(Code::NotEnoughReplicas) => "fewer replicas are in sync than min.insync.replicas requires",
        Some(Code::InvalidRecord) => {
            "the broker rejected the record as invalid; a record for a compacted topic needs a key"
        }
        Some(Code::QueueFull) => "the client's queue is full of unacknowledged messages",
        _ => return reason(error),
    };
    format!("{meaning} ({})", code(error).map(code_text).unwrap_or_default())
}

#[cfg(test)]
mod tests;
