//! The database's startup checks, as findings.

use aftercommit::core::{Finding, StoreError};
use aftercommit::inbox::{InboxStore, RetentionStore};
use aftercommit::outbox::OutboxStore;
use aftercommit_diagnostics::{Advice, describe};

use crate::args::StoreArgs;
use crate::database::{Database, DatabaseLabel, Purpose};
use crate::error::CliError;

const LABEL: DatabaseLabel = DatabaseLabel { name: "the database", advice: "check the database URL" };
const FIX: &str = "fix the cause named; `aftercommit migrate` creates missing tables";

/// What is known to use the database.
#[derive(Clone, Copy)]
pub(super) struct Uses {
    pub(super) consumer: bool,
    pub(super) retention: bool,
}

pub(super) async fn check(url: &str, store: &StoreArgs, uses: Uses) -> Result<Vec<Finding>, CliError> {
    let database = Database::open_for(Purpose::Check, url, store, LABEL).await?;
    let findings = match &database {
        #[cfg(feature = "postgres")]
        Database::Postgres(inbox) => {
            let tables = tables(inbox, &inbox.outbox(), uses).await;
            durability(inbox, store).await.map(|durability| [durability, tables].concat())
        }
        // Durability is a setting of each connection, and aftercommit sets it.
        #[cfg(feature = "sqlite")]
        Database::Sqlite(inbox) => Ok(tables(inbox, &inbox.outbox(), uses).await),
    };
    database.close().await;
    findings
}

#[cfg(feature = "postgres")]
async fn durability(inbox: &aftercommit::sql::PgInbox, store: &StoreArgs) -> Result<Vec<Finding>, CliError> {
    let mut findings =
        inbox.durability_findings().await.map_err(CliError::context("failed to check the database"))?;
    if store.allow_unsafe_commit {
        let accepted = |it: Finding| {
            Finding::warn(it.place, format!("{} (accepted with --allow-unsafe-commit)", it.what), it.mend)
        };
        findings = findings.into_iter().map(accepted).collect();
    }
    findings.push(Finding::unchecked(
        "failover",
        "a promoted asynchronous standby lacks the latest commits, whose messages are already acknowledged",
        "if there are standbys, promote only a synchronous one",
    ));
    Ok(findings)
}

async fn tables(
    inbox: &(impl InboxStore + RetentionStore),
    outbox: &impl OutboxStore,
    uses: Uses,
) -> Vec<Finding> {
    let mut consumer = inbox.check().await;
    if consumer.is_ok() && uses.retention {
        consumer = inbox.check_retention().await;
    }
    let relay = outbox.check().await;
    // A service may need only one of the two, and have no privileges on the other.
    let is_needed = [uses.consumer || relay.is_err(), !uses.consumer && consumer.is_err()];
    let checks = [("the inbox", "a consumer", consumer), ("the outbox", "a relay", relay)];
    let finding = |((place, who, checked), is_needed): ((_, _, Result<(), StoreError>), bool)| {
        let error = checked.err()?;
        let create = if is_needed { Finding::refuse } else { Finding::warn };
        Some(create(
            place,
            format!("{who} would not start: {}", describe(&error)),
            Advice::of(Some(&error), Some(FIX)).text,
        ))
    };
    checks.into_iter().zip(is_needed).filter_map(finding).collect()
}
