use std::fmt;

use crate::services::proxied::Proxied;

/// The security protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Security {
    /// TLS without authentication.
    Tls,
    /// SASL without TLS: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, or OAUTHBEARER with an unsigned JWT.
    Sasl,
    /// SASL over TLS.
    SaslTls,
}

impl Security {
    pub(crate) const fn is_tls(self) -> bool {
        matches!(self, Self::Tls | Self::SaslTls)
    }

    pub(crate) const fn is_sasl(self) -> bool {
        matches!(self, Self::Sasl | Self::SaslTls)
    }

    /// The listener's name.
    const fn name(self) -> &'static str {
        match self {
            Self::Tls => "TLS",
            Self::Sasl => "SASL",
            Self::SaslTls => "SASLTLS",
        }
    }

    /// Kafka's name for the protocol.
    const fn protocol(self) -> &'static str {
        match self {
            Self::Tls => "SSL",
            Self::Sasl => "SASL_PLAINTEXT",
            Self::SaslTls => "SASL_SSL",
        }
    }
}

/// A SASL account.
#[derive(Clone, Copy)]
pub struct User<'a> {
    /// Letters and digits.
    pub name: &'a str,
    /// Letters and digits.
    pub password: &'a str,
}

impl fmt::Debug for User<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A listener in server.properties.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) port: u16,
    pub(crate) advertised: String,
    pub(crate) security: Option<Security>,
}

impl Listener {
    /// A plaintext listener that advertises its own address.
    pub(crate) fn plain(name: &str, port: u16) -> Self {
        let advertised = super::bootstrap_at(port);
        Self { name: name.to_owned(), port, advertised, security: None }
    }

    /// Advertised by the name that is in the certificate.
    pub(crate) fn secured(security: Security, port: u16) -> Self {
        let name = security.name().to_owned();
        Self { name, port, advertised: format!("localhost:{port}"), security: Some(security) }
    }

    pub(crate) fn proxied(number: usize, proxied: Proxied) -> Self {
        let advertised = super::bootstrap_at(proxied.advertised);
        Self { name: format!("PROXIED_{number}"), port: proxied.port, advertised, security: None }
    }

    pub(crate) fn protocol(&self) -> &'static str {
        self.security.map_or("PLAINTEXT", Security::protocol)
    }
}
