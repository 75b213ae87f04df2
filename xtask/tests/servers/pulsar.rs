//! Private Pulsar nodes and their operator. Pulsar must be installed (`cargo xtask setup`), but need not run.

mod client;
mod lifetime;
mod listeners;
mod operator;
mod security;

use std::time::Duration;

/// How long anything may take before a test fails.
const PATIENCE: Duration = Duration::from_secs(60);

fn until(what: &str, condition: impl FnMut() -> bool) {
    crate::lifetime::until(what, PATIENCE, condition);
}
