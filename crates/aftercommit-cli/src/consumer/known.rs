//! Reports a consumer name that the database does not know. A mistyped name must not look like a success during an incident.

use aftercommit::admin::Admin;
use aftercommit::core::StoreError;
use tokio_util::sync::CancellationToken;

use crate::error::CliError;
use crate::inbox::error::failed;
use crate::interrupt::unless_stopped;
use crate::output;
use crate::table::printable;

const MAX_LISTED: usize = 50;

/// Fails with a usage error that lists the known consumers, unless this is one of them.
pub(crate) async fn require(admin: &Admin, name: &str) -> Result<(), CliError> {
    unknown(admin, name).await.map_err(failed)?.map_or(Ok(()), |what| Err(CliError::Usage(what)))
}

/// Like [`require`], for a command that continues. It fails only if it is stopped, because the role may not read every table.
pub(crate) async fn warn(
    admin: &Admin,
    name: Option<&str>,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    let Some(name) = name else { return Ok(()) };
    if let Ok(Some(what)) =
        unless_stopped(stop, "the database", async { Ok(unknown(admin, name).await) }).await?
    {
        output::err(format!("warning: {what}"));
    }
    Ok(())
}

/// Describes the consumer if it is unknown.
pub(super) async fn unknown(admin: &Admin, name: &str) -> Result<Option<String>, StoreError> {
    let known = admin.consumers().await?;
    if known.iter().any(|it| it.name == name) {
        return Ok(None);
    }
    let names = Vec::from_iter(known.iter().take(MAX_LISTED).map(|it| printable(&it.name))).join(", ");
    let others = match known.len() {
        0 => "this database has no consumers yet".to_owned(),
        1..=MAX_LISTED => format!("known consumers: {names}"),
        count => format!("known consumers: {names} and {} more", count - MAX_LISTED),
    };
    Ok(Some(format!("unknown consumer {}; {others}", printable(name))))
}
