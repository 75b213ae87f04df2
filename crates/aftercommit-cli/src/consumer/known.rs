//! Looks a consumer up in the database, and reports a name that it does not know. A mistyped name must not look like a success during an incident.

use aftercommit::admin::Admin;
use aftercommit::core::StoreError;
use aftercommit::inbox::driver::deployment::Deployment;
use aftercommit_diagnostics::command::CommandError;
use tokio_util::sync::CancellationToken;

use crate::args::StoreArgs;
use crate::database::{Database, DatabaseLabel};
use crate::inbox::error::failed;
use crate::interrupt::unless_stopped;
use crate::output;
use crate::table::printable;

const MAX_LISTED: usize = 50;

/// Returns the original name of a renamed consumer, and any other name unchanged.
pub(crate) async fn stored_name(admin: &Admin, name: &str) -> String {
    let records = admin.deployments().await.unwrap_or_default();
    original_name(&records, name).to_owned()
}

fn original_name<'a>(records: &'a [Deployment], name: &'a str) -> &'a str {
    records.iter().find(|it| it.names.contains(name)).map_or(name, |it| &it.consumer)
}

/// Returns the recorded subscriptions that the options select. A database that cannot be read has none; the command reports that
/// when it opens the database itself.
pub(crate) async fn deployments(
    url: &str,
    store: &StoreArgs,
    consumer: Option<&str>,
    source: Option<&str>,
) -> Vec<Deployment> {
    let Ok(database) = Database::open(url, store, DatabaseLabel::ONLY).await else { return Vec::new() };
    let mut records = match database.admin() {
        Ok(admin) => admin.deployments().await.unwrap_or_default(),
        Err(_) => Vec::new(),
    };
    database.close().await;
    if let Some(name) = consumer {
        let original = original_name(&records, name).to_owned();
        records.retain(|it| it.consumer == original);
    }
    if let Some(source) = source {
        // A topic selects the queue that is bound to it, unless the name is also that of a source, even a retired one.
        let is_source = records.iter().any(|it| it.has_read(source));
        records.retain(|it| if is_source { it.source == source } else { it.reads(source) });
    }
    records
}

/// Fails with a usage error that lists the known consumers, unless this is one of them.
pub(crate) async fn require(admin: &Admin, name: &str) -> Result<(), CommandError> {
    unknown(admin, name).await.map_err(failed)?.map_or(Ok(()), |what| Err(CommandError::Usage(what)))
}

/// Like [`require`], for a command that continues. It fails only if it is stopped, and leaves other errors to that command.
pub(crate) async fn warn(
    admin: &Admin,
    name: Option<&str>,
    stop: &CancellationToken,
) -> Result<(), CommandError> {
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
    let stored = stored_name(admin, name).await;
    if stored != name {
        return Ok(Some(format!(
            "{} is stored under its original name, {}",
            printable(name),
            printable(&stored)
        )));
    }
    let names = Vec::from_iter(known.iter().take(MAX_LISTED).map(|it| printable(&it.name))).join(", ");
    let others = match known.len() {
        0 => "this database has no consumers yet".to_owned(),
        1..=MAX_LISTED => format!("known consumers: {names}"),
        count => format!("known consumers: {names} and {} more", count - MAX_LISTED),
    };
    Ok(Some(format!("unknown consumer {}; {others}", printable(name))))
}
