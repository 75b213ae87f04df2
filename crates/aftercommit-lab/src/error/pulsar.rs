//! The errors of Pulsar's REST API, and their fixes.

use std::io::ErrorKind;

use aftercommit::core::BrokerError;
use aftercommit_diagnostics::Advice;

/// A failed REST request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Http(ureq::Error),
    #[error(transparent)]
    Client(BrokerError),
    #[error("HTTP status {status}{reason}")]
    Status {
        status: u16,
        /// The server's reason after a colon, or empty.
        reason: String,
    },
    #[error("the response is not from Pulsar's REST API")]
    NotPulsar,
}

impl From<BrokerError> for Error {
    /// Extracts an HTTP error, which has more specific advice than an unreachable Pulsar.
    fn from(mut error: BrokerError) -> Self {
        if let BrokerError::Unreachable { source, .. } = &mut error
            && let Some(source) = source.take_if(|source| source.is::<ureq::Error>())
            && let Ok(http) = source.downcast()
        {
            return Self::Http(*http);
        }
        Self::Client(error)
    }
}

impl Error {
    pub(crate) fn advice(&self) -> Advice {
        const DENIED: Advice = Advice::new(
            "check the token (`tokenfile=…` or `token=…` in the URL): its role must be allowed to create and delete \
             topics, produce and consume (`pulsar-admin namespaces permissions TENANT/NAMESPACE`)",
        );
        const ADMIN: Advice = Advice::new(
            "check the REST API's address in the URL (`admin=http://HOST:8080`, or `admin=https://HOST:8443` with a \
             trusted certificate; default: the first host), and the tenant and namespace: `pulsar-admin namespaces list \
             TENANT`",
        );
        match self {
            Self::Client(error) => Advice::of(Some(error), None),
            Self::Status { status: 401 | 403, .. } => DENIED,
            Self::Status { status: 500..=599, .. } => Advice::BUSY,
            Self::Http(ureq::Error::Io(error)) => match error.kind() {
                ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
                    Advice::NOT_LISTENING
                }
                ErrorKind::TimedOut | ErrorKind::WouldBlock => Advice::TIMED_OUT,
                _ => ADMIN,
            },
            Self::Http(ureq::Error::Timeout(_)) => Advice::TIMED_OUT,
            Self::Http(ureq::Error::HostNotFound) => Advice::UNKNOWN_HOST,
            Self::Http(ureq::Error::ConnectionFailed) => Advice::NOT_LISTENING,
            Self::Status { .. } | Self::NotPulsar | Self::Http(_) => ADMIN,
        }
    }
}
