//! Server, network and access failures.

mod access;
mod expiring;
mod node;
#[cfg(feature = "oauth")]
mod oauth;
mod secured;
