//! Timeouts for calls to a database server.

use std::io;
use std::time::Duration;

use aftercommit_core::ConfigError;

/// Reports a timeout as an I/O error, so that it is treated as a lost connection.
pub(crate) async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, sqlx::Error> {
    tokio::time::timeout(limit, call)
        .await
        .unwrap_or_else(|_| Err(sqlx::Error::Io(io::ErrorKind::TimedOut.into())))
}

/// Accepts from one millisecond to `i32::MAX` milliseconds.
pub(crate) fn checked(what: &'static str, timeout: Duration) -> Result<Duration, ConfigError> {
    let max = i32::MAX as usize;
    match usize::try_from(timeout.as_millis()).unwrap_or(usize::MAX) {
        0 => Err(ConfigError::Zero { what }),
        found if found > max => Err(ConfigError::TooLarge { what, found, max }),
        _ => Ok(timeout),
    }
}
