//! Private Pulsar nodes and their operator do what tests need of them, and leave nothing behind. Needs Pulsar installed
//! (`cargo xtask setup`), nothing running.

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
