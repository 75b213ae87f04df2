//! Fixtures for the store suite, with one schema or file per test.

#![allow(dead_code, reason = "each test target uses a part of it")]

pub(crate) mod mysql;
pub(crate) mod postgres;
pub(crate) mod sqlite;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_core::Broker;
use aftercommit_memory::{MemoryBroker, Settings, Time};

/// A name that is unique across tests and processes.
pub(crate) fn name() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("store_{}_{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// The pool's acquire timeout, which includes connecting.
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);

/// The acquire timeout in the store suite, which deliberately exhausts pools of one connection.
pub(crate) const fn patience(connections: u32) -> Duration {
    if connections == 1 { Duration::from_secs(3) } else { PATIENCE }
}

/// A new in-memory broker.
pub(crate) fn broker() -> Arc<dyn Broker> {
    Arc::new(MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() }))
}
