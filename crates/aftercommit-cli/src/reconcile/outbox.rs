//! Looks in the first database's outbox for unpublished events that explain missing keys.

use aftercommit::core::{Fault, StoreError};
use aftercommit::outbox::OutboxAdmin;
use aftercommit::outbox::admin::{OutboxEntry, OutboxFilter, Status};
use aftercommit_diagnostics::command::CommandError;

use super::compare::Findings;
use crate::args::StoreArgs;
use crate::database::{Database, DatabaseLabel};
use crate::output;
use crate::relay::TABLES_ADVICE;

const LABEL: DatabaseLabel = DatabaseLabel { name: "the first database's outbox", advice: TABLES_ADVICE };

#[derive(Default)]
pub(super) struct Reasons {
    /// The event for each listed key that only the first side has, in the same order.
    pub(super) events: Vec<Option<OutboxEntry>>,
    /// The total number of unpublished events, and how many of them have failed.
    pub(super) unsent: Option<(u64, u64)>,
}

/// Returns no reasons if the database has no outbox.
pub(super) async fn inspect(url: &str, store: &StoreArgs, findings: &Findings) -> Reasons {
    if findings.first.unmatched.count == 0 {
        return Reasons::default();
    }
    let result = async {
        let database = Database::open(url, store, LABEL).await?;
        let reasons = query_outbox(database.admin()?.outbox(), findings).await;
        database.close().await;
        reasons.map_err(|error| match error.fault() {
            // A missing outbox is an error only if an option named one.
            Fault::Schema if store.schema.is_none() && store.table_prefix.is_none() => None,
            _ => Some(CommandError::context("failed to query the first database's outbox")(error)),
        })
    };
    result.await.unwrap_or_else(|error: Option<CommandError>| {
        if let Some(error) = error {
            output::err(error);
        }
        Reasons::default()
    })
}

async fn query_outbox(outbox: &dyn OutboxAdmin, findings: &Findings) -> Result<Reasons, StoreError> {
    let groups = outbox.stats(&OutboxFilter::default()).await?;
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

/// Finds an event by aggregate id, or else by event id.
async fn event_of(outbox: &dyn OutboxAdmin, key: &str) -> Result<Option<OutboxEntry>, StoreError> {
    let mut filter = OutboxFilter::default();
    filter.aggregate_id = Some(key.to_owned());
    if let Some(found) = outbox.list(&filter, 1).await?.pop() {
        return Ok(Some(found));
    }
    let mut filter = OutboxFilter::default();
    filter.id = Some(key.to_owned());
    Ok(outbox.list(&filter, 1).await?.pop())
}
