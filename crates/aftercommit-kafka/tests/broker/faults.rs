//! Faults between the client and the broker.

mod access;
mod acl;
mod corrupt;
mod leader;
#[cfg(feature = "oauth")]
mod oauth;
mod secured;
