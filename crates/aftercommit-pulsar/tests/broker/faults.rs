//! Server, network and access failures.

mod access;
mod node;
#[cfg(feature = "oauth")]
mod oauth;
mod secured;
mod token_expiry;
