//! JSON Web Tokens for client authentication, signed with a key shared with the broker.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::error::{Doing, Result};

/// The block size of SHA-256.
const BLOCK: usize = 64;

#[derive(Clone)]
pub(crate) struct Secret([u8; 32]);

impl Secret {
    pub(crate) fn random() -> Result<Self> {
        let mut key = [0; 32];
        let read = File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut key));
        read.doing(|| "reading random bytes".to_owned())?;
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

/// RFC 2104, for keys that fit into a block.
fn hmac_sha256(key: &[u8; 32], text: &[u8]) -> [u8; 32] {
    let padded = |with: u8| {
        let mut block = [with; BLOCK];
        block.iter_mut().zip(key).for_each(|(byte, key)| *byte ^= key);
        block
    };
    let inner = Sha256::new().chain_update(padded(0x36)).chain_update(text).finalize();
    Sha256::new().chain_update(padded(0x5C)).chain_update(inner).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 4231, case 1. Its shorter key is equivalent to one padded with zeros.
    #[test]
    fn signatures_are_as_the_standard_has_them() {
        let mut key = [0; 32];
        key[..20].fill(0x0B);
        let hex: String = hmac_sha256(&key, b"Hi There").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7");
    }

    #[test]
    fn the_key_is_never_shown() {
        assert_eq!(format!("{:?}", Secret([7; 32])), "Secret");
    }
}
