//! Logs the errors of a periodic statement without repeating them.

use aftercommit_core::StoreError;
use aftercommit_core::driver::{chain, inert};

/// Warns once of an error that needs an operator, such as a revoked privilege, and again only after a success. The lanes report an
/// unavailable database.
#[derive(Default)]
pub(super) struct ErrorLog {
    has_warned: bool,
}

impl ErrorLog {
    /// `action` follows "failed to".
    pub(super) fn observe<T>(
        &mut self,
        action: &str,
        result: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match &result {
            Ok(_) => self.has_warned = false,
            Err(error) if error.is_retryable() || self.has_warned => {
                tracing::debug!(error = %inert(chain(error)), "failed to {action}");
            }
            Err(error) => {
                self.has_warned = true;
                tracing::warn!(error = %inert(chain(error)), "failed to {action}; retrying");
            }
        }
        result
    }
}
