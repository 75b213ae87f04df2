//! The TLS demands that libpq and Prisma read from a URL and sqlx does not.

use aftercommit_core::ConfigError;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use super::parsed::invalid;
use crate::url::server::trusts_only;

#[derive(Default)]
pub(super) struct Tls {
    has_mode: bool,
    /// The file in `sslrootcert`.
    authority: Option<String>,
    /// The file in `sslcert`.
    certificate: Option<String>,
    has_key: bool,
    /// The key that demands encryption, if any.
    encrypted: Option<&'static str>,
    /// The key that demands a verified server, if any.
    verified: Option<&'static str>,
}

const CHANNEL_BINDING: &str = "channel_binding=require";

impl Tls {
    /// Notes a key. Returns whether it is not for sqlx, and fails on an invalid value.
    pub(super) fn add(&mut self, key: &str, value: &str) -> Result<bool, ()> {
        match (key, value) {
            ("sslrootcert", "system") => self.verified = Some("sslrootcert=system"),
            ("sslaccept", "strict") => self.verified = Some("sslaccept=strict"),
            ("channel_binding", "require") => self.verified = self.verified.or(Some(CHANNEL_BINDING)),
            ("ssl", "true") => self.encrypted = Some("ssl=true"),
            ("requiressl", "1") => self.encrypted = Some("requiressl=1"),
            // Servers that accept a direct handshake also accept the usual one.
            ("sslnegotiation", "direct") => self.encrypted = Some("sslnegotiation=direct"),
            ("channel_binding", "prefer" | "disable")
            | ("sslaccept", "accept_invalid_certs")
            | ("requiressl", "0")
            | ("sslnegotiation", "postgres") => {}
            ("channel_binding" | "sslaccept" | "ssl" | "requiressl" | "sslnegotiation", _) => return Err(()),
            _ => {
                self.has_mode |= matches!(key, "sslmode" | "ssl-mode");
                if matches!(key, "sslrootcert" | "ssl-root-cert" | "ssl-ca") {
                    self.authority = Some(value.to_owned());
                }
                if key == "sslcert" {
                    self.certificate = Some(value.to_owned());
                }
                self.has_key |= matches!(key, "sslkey" | "ssl-key");
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Prisma writes the authority's certificate as `sslcert`. A client's certificate would come with a key.
    fn is_certificate_the_authority(&self) -> bool {
        let has_key = self.has_key || std::env::var_os("PGSSLKEY").is_some();
        self.certificate.is_some() && !has_key && self.authority.is_none()
    }

    /// The file of the certificate authority that a connection in this mode must check.
    fn authority_for(&self, mode: PgSslMode) -> Option<String> {
        let in_url = if self.is_certificate_the_authority() { &self.certificate } else { &self.authority };
        // The variable applies to every URL, so it does not make TLS a requirement.
        let requires_tls = matches!(mode, PgSslMode::Require | PgSslMode::VerifyCa);
        let in_environment =
            std::env::var("PGSSLROOTCERT").ok().filter(|file| requires_tls && file != "system");
        in_url.clone().or(in_environment).filter(|file| !file.is_empty())
    }

    pub(super) fn driver_key<'a>(&self, key: &'a str) -> &'a str {
        if key == "sslcert" && self.is_certificate_the_authority() { "sslrootcert" } else { key }
    }

    /// Raises the mode to what the other keys demand.
    pub(super) fn apply(
        &self,
        server: PgConnectOptions,
        warnings: &mut Vec<String>,
    ) -> Result<PgConnectOptions, ConfigError> {
        let mode = server.get_ssl_mode();
        if let (Some(demand), true, PgSslMode::Disable) =
            (self.verified.or(self.encrypted), self.has_mode, mode)
        {
            return Err(invalid(format!("{demand} needs TLS, which sslmode turns off; remove one of them")));
        }
        if self.verified == Some(CHANNEL_BINDING) && !matches!(mode, PgSslMode::VerifyFull) {
            warnings.push(format!(
                "the driver has no channel binding, so {CHANNEL_BINDING} verifies the server's certificate and name instead \
                 (sslmode=verify-full); for a private certificate authority, add sslrootcert"
            ));
        }
        let mode = match mode {
            _ if self.verified.is_some() => PgSslMode::VerifyFull,
            PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer if self.encrypted.is_some() => {
                PgSslMode::Require
            }
            mode => mode,
        };
        // Otherwise sqlx would ignore the authority, or accept another host's public certificate.
        let authority = self.authority_for(mode);
        let mode = match mode {
            PgSslMode::VerifyCa if !authority.as_deref().is_some_and(trusts_only) => PgSslMode::VerifyFull,
            PgSslMode::Allow | PgSslMode::Prefer | PgSslMode::Require if authority.is_some() => {
                PgSslMode::VerifyFull
            }
            mode => mode,
        };
        Ok(server.ssl_mode(mode))
    }
}
