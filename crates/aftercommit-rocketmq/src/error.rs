//! The errors of the gRPC and administration clients.

use aftercommit_core::BrokerError;
use aftercommit_core::driver::dead_letter::{MAX_FIELD, readable};

use crate::client::proto::code;

pub(crate) const PRODUCT: &str = "rocketmq";

/// A failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// No response arrived, so the request may or may not have been applied.
    #[error("no response from {address}: {reason}")]
    Transport {
        /// The host and port.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The server responded with an error.
    #[error("{message} (code {code} from {address})")]
    Status {
        /// The host and port.
        address: String,
        /// A gRPC API code of five digits, or a shorter one of the administration protocol.
        code: i32,
        /// The server's text.
        message: String,
    },
    /// The group's position was not changed, because it shows a loss that the consumer has yet to record.
    #[error(
        "timed out recording that messages of {topic} were deleted unread; check the consumer's database"
    )]
    LossNotRecorded {
        /// The topic.
        topic: String,
    },
}

impl ClientError {
    pub(crate) fn transport(address: &str, reason: impl Into<String>) -> Self {
        Self::Transport { address: address.to_owned(), reason: reason.into() }
    }

    /// The server's text can quote message content, so it is sanitised.
    pub(crate) fn status(address: &str, code: i32, message: &str) -> Self {
        Self::Status { address: address.to_owned(), code, message: readable(message, MAX_FIELD) }
    }

    /// The server's code, if it responded.
    pub(crate) const fn code(&self) -> Option<i32> {
        match self {
            Self::Transport { .. } | Self::LossNotRecorded { .. } => None,
            Self::Status { code, .. } => Some(*code),
        }
    }

    pub(crate) const fn is_missing_topic(&self) -> bool {
        matches!(self.code(), Some(code::TOPIC_NOT_FOUND))
    }

    pub(crate) const fn is_forbidden(&self) -> bool {
        matches!(self.code(), Some(code::FORBIDDEN))
    }

    /// Classifies the failure of `action`.
    #[must_use]
    pub fn into_broker_error(self, action: &'static str) -> BrokerError {
        match self {
            Self::Transport { address, reason } => {
                BrokerError::Unreachable { product: PRODUCT, address, reason, source: None }
            }
            Self::Status { address, code: code::UNAUTHORIZED | code::FORBIDDEN, message } => {
                BrokerError::Denied { product: PRODUCT, address, reason: message }
            }
            error @ (Self::Status { .. } | Self::LossNotRecorded { .. }) => {
                BrokerError::Backend { product: PRODUCT, action, source: Box::new(error) }
            }
        }
    }
}
