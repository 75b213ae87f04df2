//! What it means that a publish had no positive answer.

use aftercommit_core::{Destination, PublishError};
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;

use crate::error::{code, code_text, reason};

/// Why a record was not confirmed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The client did not take it.
    NotSent(KafkaError),
    /// The client reported this for it.
    Sent { error: KafkaError, cause: Option<String> },
    /// The client reported nothing by the deadline.
    TimedOut { cause: Option<String> },
    /// The client speaks to nobody any more, and will report nothing.
    BrokersLost,
}

impl Failure {
    pub(super) const fn sent(error: KafkaError, cause: Option<String>) -> Self {
        Self::Sent { error, cause }
    }

    /// Whether the same record may be taken in a batch of its own. Nothing of the refused batch was kept.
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

    /// The answer to who published it.
    pub(super) fn into_error(self, destination: Destination) -> PublishError {
        let (error, cause, is_sent) = match self {
            Self::NotSent(error) => (error, None, false),
            Self::Sent { error, cause } => (error, cause, true),
            Self::TimedOut { cause } => {
                let reason = with_cause("no answer by the deadline".to_owned(), cause);
                return PublishError::Unknown { destination, reason, source: None };
            }
            Self::BrokersLost => {
                let reason = "no answer: the client had forgotten all brokers, and is replaced".to_owned();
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
                let reason = format!("it was not sent: {}", explained(&error));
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
    /// It may have been kept.
    Unknown,
}

/// What a code says of the record. All that is not sure to mean "not kept" is open.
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
            // Before it is written. After it is another code, and open.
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

/// The client's words, with what they mean where that is not plain.
fn explained(error: &KafkaError) -> String {
    let meaning = match code(error) {
        Some(Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::UnknownTopicId) => {
            "the topic does not exist, and is not made by publishing to it"
        }
        Some(Code::UnknownPartition) => "the topic has no partition of the number that the routing key names",
        Some(Code::TopicAuthorizationFailed) => "no permission to write to the topic",
        Some(Code::NotEnoughReplicas) => "fewer copies are in sync than min.insync.replicas asks for",
        Some(Code::InvalidRecord) => "the broker does not take such a record: a compacted topic needs a key",
        Some(Code::QueueFull) => "the client's queue is full of messages without an answer",
        _ => return reason(error),
    };
    format!("{meaning} ({})", code(error).map(code_text).unwrap_or_default())
}

#[cfg(test)]
mod tests;
