//! The cryptography for the TLS connections that aftercommit configures itself.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// Returns the provider that the application has installed as the process's default, or else ring.
#[must_use]
#[expect(deprecated, reason = "the only other provider, aws-lc-rs, is banned in deny.toml")]
pub fn provider() -> Arc<CryptoProvider> {
    match CryptoProvider::get_default() {
        Some(installed) => Arc::clone(installed),
        None => Arc::new(ring::default_provider()),
    }
}
