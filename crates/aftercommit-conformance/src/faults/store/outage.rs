//! Simulated database outages, and the errors of injected faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aftercommit_core::{Fault, StoreError};

use crate::faults::script::Injected;

/// A switch that simulates a database outage. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct Outage(Arc<AtomicBool>);

impl Outage {
    /// Starts the outage: calls fail without reaching the database.
    pub fn begin(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Ends the outage.
    pub fn end(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    pub(super) fn check(&self) -> Result<(), StoreError> {
        if self.0.load(Ordering::SeqCst) {
            return Err(StoreError::new(Fault::Unavailable, "injected: the database is unavailable"));
        }
        Ok(())
    }
}

pub(super) fn unavailable(injected: Injected) -> StoreError {
    StoreError::new(Fault::Unavailable, injected.to_string()).with_source(injected)
}

pub(super) fn unknown(injected: Injected) -> StoreError {
    StoreError::new(Fault::Unknown, injected.to_string()).with_source(injected)
}
