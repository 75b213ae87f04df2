//! Private Pulsar nodes and their operator. Pulsar must be installed (`cargo xtask setup`), but need not run.

mod client;
mod lifetime;
mod listeners;
mod operator;
mod security;

use std::time::Duration;

/// The timeout for each wait and request.
const TIMEOUT: Duration = Duration::from_secs(60);
