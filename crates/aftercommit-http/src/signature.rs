//! Signatures by the [Standard Webhooks](https://www.standardwebhooks.com) specification.

use aftercommit_core::ConfigError;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

pub(crate) const SECRET_PREFIX: &str = "whsec_";

/// The specification's minimum, in bytes.
const MIN_KEY: usize = 24;

#[derive(Clone)]
pub(crate) struct Key(Hmac<Sha256>);

impl Key {
    pub(crate) fn parse(secret: &str) -> Result<Self, ConfigError> {
        let encoded = secret.strip_prefix(SECRET_PREFIX).unwrap_or(secret);
        let key =
            STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok().filter(|key| key.len() >= MIN_KEY);
        key.and_then(|key| Hmac::new_from_slice(&key).ok()).map(Self).ok_or_else(|| ConfigError::Invalid {
            what: "the signing secret",
            reason: format!(
                "expected {SECRET_PREFIX} and at least {MIN_KEY} bytes in base64; create one with `echo {SECRET_PREFIX}$(openssl rand -base64 32)`"
            ),
        })
    }

    pub(crate) fn sign(&self, id: &str, timestamp: u64, body: &[u8]) -> String {
        let mac = self.0.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(body);
        format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
    }
}
