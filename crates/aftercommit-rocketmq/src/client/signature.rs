//! Request signatures for access keys.

use aftercommit_core::Secret;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;

/// HMAC-SHA1, which is the only algorithm that RocketMQ accepts.
pub(crate) fn sign(secret_key: &Secret, content: &[u8]) -> Vec<u8> {
    // HMAC accepts a key of any length.
    let mac = Hmac::<Sha1>::new_from_slice(secret_key.expose().as_bytes());
    mac.map(|mac| mac.chain_update(content).finalize().into_bytes().to_vec()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_matches_the_second_test_case_of_rfc_2202() {
        let signature = sign(&Secret::new("Jefe"), b"what do ya want for nothing?");
        assert_eq!(hex::encode(signature), "effcdf6ae5eb2fa2d27416d5f184df9c259a7c79");
    }
}
