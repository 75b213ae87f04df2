//! JSON Web Tokens for client authentication, signed with a key shared with the broker.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::json;
use sha2::Sha256;

use crate::error::{Context, Result};

#[derive(Clone)]
pub(crate) struct Secret([u8; 32]);

impl Secret {
    pub(crate) fn random() -> Result<Self> {
        let mut key = [0; 32];
        let read = File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut key));
        read.with_context(|| "reading random bytes".to_owned())?;
        Ok(Self(key))
    }

    /// The key in the format of `tokenSecretKey`.
    pub(crate) fn setting(&self) -> String {
        format!("data:;base64,{}", BASE64_STANDARD.encode(self.0))
    }

    pub(crate) fn token(&self, subject: &str) -> String {
        self.sign(&json!({"sub": subject}))
    }

    /// A token that expires at `end`, rounded down to seconds.
    pub(crate) fn token_until(&self, subject: &str, end: SystemTime) -> String {
        let seconds = end.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.sign(&json!({"sub": subject, "exp": seconds}))
    }

    fn sign(&self, claims: &serde_json::Value) -> String {
        let part = |value: &serde_json::Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(&json!({"alg": "HS256"})), part(claims));
        let signature = hmac_sha256(&self.0, signed.as_bytes());
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

fn hmac_sha256(key: &[u8; 32], text: &[u8]) -> [u8; 32] {
    // The infallible constructor takes a whole block. HMAC pads a shorter key with zeros.
    let mut block = [0; 64];
    block[..32].copy_from_slice(key);
    Hmac::<Sha256>::new(&block.into()).chain_update(text).finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4231, case 1. Its shorter key is equivalent to one padded with zeros.
    #[test]
    fn signature_matches_the_rfc_test_vector() {
        let mut key = [0; 32];
        key[..20].fill(0x0B);
        let hex: String = hmac_sha256(&key, b"Hi There").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7");
    }

    #[test]
    fn debug_output_omits_the_key() {
        assert_eq!(format!("{:?}", Secret([7; 32])), "Secret");
    }
}
