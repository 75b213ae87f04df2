//! Private Pulsar nodes and their operator do what tests need of them, and leave nothing behind. Needs Pulsar installed
//! (`cargo xtask setup`), nothing running.

mod client;
mod lifetime;
mod listeners;
mod operator;
mod security;

use std::time::{Duration, Instant};

/// How long anything may take before a test fails.
const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for what comes by itself.
fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "waited {PATIENCE:?} in vain for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Not counting a corpse that was not collected yet.
fn runs(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}
