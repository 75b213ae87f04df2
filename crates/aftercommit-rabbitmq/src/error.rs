//! Maps lapin's errors to those of `aftercommit-core`.

use aftercommit_core::BrokerError;
use lapin::ErrorKind;

pub(crate) const PRODUCT: &str = "rabbitmq";

/// The AMQP reply codes that this crate acts on.
pub(crate) mod code {
    pub(crate) const ACCESS_REFUSED: u16 = 403;
    pub(crate) const NOT_FOUND: u16 = 404;
    pub(crate) const RESOURCE_LOCKED: u16 = 405;
    pub(crate) const PRECONDITION_FAILED: u16 = 406;
    pub(crate) const NOT_ALLOWED: u16 = 530;
    pub(crate) const NOT_IMPLEMENTED: u16 = 540;
}

/// The broker's reply code, if the broker closed the channel or connection.
pub(crate) fn reply_code(error: &lapin::Error) -> Option<u16> {
    match error.kind() {
        ErrorKind::ProtocolError(error) => Some(error.get_id()),
        _ => None,
    }
}

/// Whether the error means that the channel or its connection is closed.
pub(crate) fn has_ended(error: &lapin::Error) -> bool {
    let state = matches!(
        error.kind(),
        ErrorKind::InvalidChannel(_)
            | ErrorKind::InvalidChannelState(..)
            | ErrorKind::InvalidConnectionState(_)
            | ErrorKind::MissingHeartbeatError
    );
    // An AMQP error always closes the channel or the connection.
    state || error.is_io_error() || error.is_amqp_error()
}

/// A readable description, using the broker's reply text if there is one.
pub(crate) fn reason(error: &lapin::Error) -> String {
    match error.kind() {
        ErrorKind::ProtocolError(error) => error.get_message().to_string(),
        ErrorKind::IOError(error) => error.to_string(),
        _ => error.to_string(),
    }
}

/// Maps a failure to open a connection or channel.
pub(crate) fn connect_failed(address: String, error: lapin::Error) -> BrokerError {
    let reason = reason(&error);
    match reply_code(&error) {
        Some(code::ACCESS_REFUSED | code::NOT_ALLOWED) => {
            BrokerError::Denied { product: PRODUCT, address, reason }
        }
        _ => BrokerError::Unreachable { product: PRODUCT, address, reason, source: Some(Box::new(error)) },
    }
}

/// Maps the failure of an operation on a queue or exchange.
pub(crate) fn operation_failed(
    address: &str,
    place: impl FnOnce() -> String,
    action: &'static str,
    error: lapin::Error,
) -> BrokerError {
    let reason = reason(&error);
    match reply_code(&error) {
        Some(code::ACCESS_REFUSED) => {
            BrokerError::Denied { product: PRODUCT, address: address.to_owned(), reason }
        }
        Some(_) if error.is_amqp_soft_error() => {
            BrokerError::Topology { place: place(), reason, source: Some(Box::new(error)) }
        }
        _ => BrokerError::Backend { product: PRODUCT, action, source: Box::new(error) },
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use lapin::protocol::AMQPError;
    use lapin::{ChannelState, ConnectionState};

    use super::*;

    #[test]
    fn has_ended_matches_only_closed_channels_and_connections() {
        let reset = lapin::Error::from(io::Error::from(io::ErrorKind::ConnectionReset));
        assert!(has_ended(&reset), "{reset}");
        let closed =
            AMQPError::from_id(code::PRECONDITION_FAILED, "delivery acknowledgement timed out".into());
        for kind in [
            ErrorKind::InvalidChannel(1),
            ErrorKind::InvalidChannelState(ChannelState::Closing, "basic.ack"),
            ErrorKind::InvalidConnectionState(ConnectionState::Error),
            ErrorKind::MissingHeartbeatError,
            ErrorKind::ProtocolError(closed.unwrap()),
        ] {
            assert!(has_ended(&kind.clone().into()), "{kind:?}");
        }
        for kind in [ErrorKind::ChannelsLimitReached, ErrorKind::FutureCompleted] {
            assert!(!has_ended(&kind.clone().into()), "{kind:?}");
        }
    }
}
