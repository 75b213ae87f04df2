//! The first connection to a database server.

use std::time::Duration;

use aftercommit::sql::sqlx::{ConnectOptions, Connection as _};
use aftercommit_diagnostics::command::CommandError;
use tokio::time::timeout;

use crate::error::{doing, timed_out};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects once. A pool would keep retrying and then report only a timeout.
pub(super) async fn probe(
    server: &impl ConnectOptions<Connection: Sized>,
    location: &str,
) -> Result<(), CommandError> {
    let late = |_| timed_out(format!("{location} did not respond within {CONNECT_TIMEOUT:?}"));
    let first = timeout(CONNECT_TIMEOUT, server.connect()).await.map_err(late)?.map_err(|error| {
        let what = if error.as_database_error().is_some() { "refused access" } else { "cannot be reached" };
        doing(format!("{location} {what}"))(error)
    })?;
    first.close().await.map_err(doing(format!("disconnecting from {location}")))
}
