//! The limit on the size of a statement. The server closes a connection that exceeds it, and its error rarely arrives.

use aftercommit_core::{Fault, StoreError};
use sqlx::mysql::MySqlConnection;

use super::driver::{decode, fetch};
use super::fault;

/// Smaller statements are not worth the round trip that reads the limit.
const MIN_CHECKED: usize = 256 << 10;

/// Allows for the SQL and for the types and lengths of the parameters.
const MARGIN: usize = 1 << 10;

/// Fails with `fault` if parameters of this many bytes exceed `max_allowed_packet`.
pub(super) async fn check(
    conn: &mut MySqlConnection,
    call: &str,
    bytes: usize,
    fault: Fault,
) -> Result<(), StoreError> {
    if bytes < MIN_CHECKED {
        return Ok(());
    }
    let rows = fetch(conn, "SELECT @@max_allowed_packet LIMIT 1".to_owned()).await.and_then(decode);
    let limit =
        rows.map_err(|source| fault::error(call, source))?.first().map_or(u64::MAX, |row| row.count(0));
    if (bytes + MARGIN) as u64 <= limit {
        return Ok(());
    }
    let what = format!(
        "{call} failed: its {bytes} bytes do not fit the server's max_allowed_packet of {limit}; raise that"
    );
    Err(StoreError::new(fault, what))
}
