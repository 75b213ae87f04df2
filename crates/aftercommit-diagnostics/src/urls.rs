//! Validates URLs without connecting.

use aftercommit::ConnectError;
use aftercommit::core::driver::settings::ENCODING_ADVICE;
use aftercommit::driver::{PRODUCTS, product_of};

/// Why a URL cannot be used. The text never contains a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The URL is malformed, or has an unsupported scheme or setting.
    #[error("{0}")]
    Invalid(String),
    /// The URL needs this Cargo feature, which is not enabled.
    #[error("{0} is not in this build")]
    NotCompiled(&'static str),
}

/// Validates the URL of a broker that several processes can share, and returns the broker's name.
///
/// # Errors
/// If any part of the URL is invalid, it is `memory:`, or the broker is not in this build.
pub fn check_broker_url(url: &str) -> Result<&'static str, UrlError> {
    if url.starts_with("memory:") {
        let reason = "the in-memory broker cannot be shared between processes; use another broker";
        return Err(UrlError::Invalid(reason.to_owned()));
    }
    product_of(url).map(|broker| broker.name).map_err(|error| match error {
        ConnectError::UnknownScheme { scheme } => {
            let shared = PRODUCTS.iter().filter(|broker| broker.name != "memory");
            let schemes: Vec<_> = shared.flat_map(|broker| broker.schemes).copied().collect();
            unsupported("broker", &scheme, &schemes)
        }
        ConnectError::NotCompiled { feature, .. } => UrlError::NotCompiled(feature),
        ConnectError::Unencoded { product } => {
            UrlError::Invalid(format!("invalid {product} URL: it has an @ after the host; {ENCODING_ADVICE}"))
        }
        _ => UrlError::Invalid(error.to_string()),
    })
}

pub(crate) fn unsupported(what: &str, scheme: &str, known: &[&str]) -> UrlError {
    UrlError::Invalid(format!(
        "unsupported {what} URL scheme {scheme:?}; expected one of {}",
        known.join(", ")
    ))
}
