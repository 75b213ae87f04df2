//! The first side's outbox, where it has one: what has not left cannot have arrived.

use aftercommit::core::{Fault, StoreError};
use aftercommit::outbox::OutboxAdmin;
use aftercommit::outbox::admin::{Entry, Filter, Status};

use super::compare::Findings;
use crate::error::CliError;
use crate::output;

/// What the outbox says of it.
#[derive(Default)]
pub(super) struct Reasons {
    /// The event of each key that only the first side has, in their order.
    pub(super) events: Vec<Option<Entry>>,
    /// How many events of all have not left, and how many of those have failed.
    pub(super) unsent: Option<(u64, u64)>,
}

/// Nothing where there is no outbox.
pub(super) async fn inspect(url: &str, schema: Option<&str>, findings: &Findings) -> Reasons {
    if findings.first.unmatched.count == 0 {
        return Reasons::default();
    }
    let result = async {
        let outbox = open(url, schema).await?;
        query_outbox(&*outbox, findings).await.map_err(|error| match error.fault() {
            // Whoever names a schema means that there is one.
            Fault::Schema if schema.is_none() => None,
            _ => Some(CliError::context("asking the first one's outbox")(error)),
        })
    };
    result.await.unwrap_or_else(|error: Option<CliError>| {
        if let Some(error) = error {
            output::err(error.to_string());
        }
        Reasons::default()
    })
}

async fn query_outbox(outbox: &dyn OutboxAdmin, findings: &Findings) -> Result<Reasons, StoreError> {
    let groups = outbox.stats(&Filter::default()).await?;
    let count = |matches: fn(Status) -> bool| {
        groups.iter().filter(|group| matches(group.status)).map(|group| group.events).sum()
    };
    let unsent = Some((count(|_| true), count(|status| status == Status::Failed)));
    let mut events = Vec::new();
    for (key, _) in &findings.first.unmatched.first {
        events.push(event_of(outbox, key).await?);
    }
    Ok(Reasons { events, unsent })
}

/// The event whose aggregate, or whose own id, is the key.
async fn event_of(outbox: &dyn OutboxAdmin, key: &str) -> Result<Option<Entry>, StoreError> {
    let mut filter = Filter::default();
    filter.aggregate_id = Some(key.to_owned());
    if let Some(found) = outbox.list(&filter, 1).await?.pop() {
        return Ok(Some(found));
    }
    let mut filter = Filter::default();
    filter.id = Some(key.to_owned());
    Ok(outbox.list(&filter, 1).await?.pop())
}

async fn open(url: &str, schema: Option<&str>) -> Result<Box<dyn OutboxAdmin>, Option<CliError>> {
    if url.starts_with("sqlite:") { sqlite(url) } else { postgres(url, schema).await }
}

#[cfg(feature = "postgres")]
async fn postgres(url: &str, schema: Option<&str>) -> Result<Box<dyn OutboxAdmin>, Option<CliError>> {
    use crate::database::{Database, DatabaseLabel};
    const LABEL: DatabaseLabel =
        DatabaseLabel { name: "the first one's outbox", advice: crate::relay::TABLES_ADVICE };
    Ok(Database::open(url, schema, LABEL).await?.outbox())
}

/// On connections that can only read.
#[cfg(feature = "sqlite")]
fn sqlite(url: &str) -> Result<Box<dyn OutboxAdmin>, Option<CliError>> {
    use aftercommit::sql::SqliteInbox;
    use aftercommit::sql::sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};
    let path = aftercommit::sql::sqlite_file(url).map_err(CliError::from)?;
    let file = SqliteConnectOptions::new().filename(path).read_only(true);
    let pool = SqlitePoolOptions::new().max_connections(1).connect_lazy_with(file);
    Ok(Box::new(SqliteInbox::new(pool).outbox()))
}

#[cfg(not(feature = "postgres"))]
async fn server(_: &str, _: Option<&str>) -> Result<Box<dyn OutboxAdmin>, Option<CliError>> {
    Err(None)
}

#[cfg(not(feature = "sqlite"))]
fn file(_: &str) -> Result<Box<dyn OutboxAdmin>, Option<CliError>> {
    Err(None)
}
