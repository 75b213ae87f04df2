//! The first connection to a database server.

use std::time::Duration;

use aftercommit::sql::sqlx::{self, ConnectOptions, Connection as _};
use tokio::time::timeout;

use crate::LabError;
use crate::error::timed_out;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects once. A pool would keep retrying and then report only a timeout.
pub(super) async fn probe(
    server: &impl ConnectOptions<Connection: Sized>,
    location: &str,
) -> Result<(), LabError> {
    let late =
        |_| LabError::doing(format!("{location} did not respond within {CONNECT_TIMEOUT:?}"))(timed_out());
    let first =
        timeout(CONNECT_TIMEOUT, server.connect()).await.map_err(late)?.map_err(|error| match error {
            sqlx::Error::Database(error) => {
                LabError::doing(format!("{location} refused access"))(error.into_error())
            }
            error => LabError::doing(format!("{location} cannot be reached"))(error),
        })?;
    first.close().await.map_err(LabError::doing(format!("disconnecting from {location}")))
}
