//! Fixtures for the store suite, with one schema or file per test.

pub mod mysql;
pub mod postgres;
pub mod sqlite;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::driver::outbox::Row;
use aftercommit_conformance::driver::store::Attempts;
use aftercommit_core::{BoxError, Broker};
use aftercommit_memory::{MemoryBroker, Settings, Time};
use sqlx::{Database, Transaction};

/// A name that is unique across tests and processes.
pub fn name() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("store_{}_{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// The pool's acquire timeout, which includes connecting.
pub const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(15);

/// The acquire timeout in the store suite, which deliberately exhausts pools of one connection.
pub const fn acquire_timeout(connections: u32) -> Duration {
    if connections == 1 { Duration::from_secs(3) } else { ACQUIRE_TIMEOUT }
}

/// A new in-memory broker.
pub fn broker() -> Arc<dyn Broker> {
    Arc::new(MemoryBroker::with_settings(Settings { time: Time::Real, ..Settings::default() }))
}

/// Commits or rolls back.
async fn end(transaction: Transaction<'_, impl Database>, commit: bool) -> Result<(), BoxError> {
    Ok(if commit { transaction.commit().await } else { transaction.rollback().await }?)
}

/// Converts a row of `inbox_attempts`.
fn attempts_row(
    (consumer, id, failures, starts, last_error): (String, String, i32, i32, Option<String>),
) -> Result<Attempts, BoxError> {
    Ok(Attempts { consumer, id, failures: failures.try_into()?, starts: starts.try_into()?, last_error })
}

/// Converts a row of `outbox_events`.
fn event_row((id, status, attempts, claims, last_error): (String, String, i64, i64, Option<String>)) -> Row {
    Row { id, status, attempts, claims, last_error }
}
