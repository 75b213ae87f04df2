//! The database's startup checks, as findings.

use aftercommit::Subscription;
use aftercommit::core::{Finding, StoreError};
use aftercommit::inbox::{InboxStore, RetentionStore};
use aftercommit::outbox::OutboxStore;
use aftercommit_diagnostics::{Advice, describe};

use crate::args::StoreArgs;
use crate::config::Config;
use crate::consume::check_statements;
use crate::database::{Database, DatabaseLabel, Purpose};
use crate::error::CliError;

const FIX: &str =
    "fix the cause named; `aftercommit migrate` creates missing tables, as does the first start of `consume`";

/// What is known to use the database.
#[derive(Clone, Copy)]
pub(super) struct Uses<'a> {
    pub(super) config: Option<&'a Config>,
    pub(super) subscriptions: &'a [Subscription],
    pub(super) retention: bool,
}

pub(super) async fn check(url: &str, store: &StoreArgs, uses: Uses<'_>) -> Result<Vec<Finding>, CliError> {
    let for_config = uses.config.map(|config| store.for_statements(config.total_lanes()));
    let database =
        Database::open_for(Purpose::Check, url, for_config.as_ref().unwrap_or(store), DatabaseLabel::ONLY)
            .await?;
    let findings: Result<_, CliError> = match &database {
        #[cfg(feature = "postgres")]
        Database::Postgres(inbox) => {
            let tables = tables(inbox, &inbox.outbox(), uses).await;
            durability(inbox, store).await.map(|durability| [durability, tables].concat())
        }
        // Its settings belong to each connection, and aftercommit sets them.
        #[cfg(feature = "sqlite")]
        Database::Sqlite(inbox) => {
            let tables = tables(inbox, &inbox.outbox(), uses).await;
            let durability = inbox.durability_findings().await;
            let durability = durability.map_err(CliError::context("failed to check the database"));
            durability.map(|durability| [durability, tables].concat())
        }
    };
    let prepared = match uses.config {
        Some(config) => check_statements(&database, config).await,
        None => Ok(()),
    };
    database.close().await;
    let mut findings = findings?;
    match prepared {
        Err(CliError::InvalidLine(what)) => {
            findings.push(Finding::refuse("the config file", what, "correct that line"))
        }
        other => other?,
    }
    Ok(findings)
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
    uses: Uses<'_>,
) -> Vec<Finding> {
    let mut consumer = inbox.check().await;
    if consumer.is_ok() && uses.retention {
        consumer = inbox.check_retention().await;
    }
    if consumer.is_ok()
        && uses.subscriptions.iter().any(|it| !it.has_failures_at_broker())
        && let Some(failures) = inbox.failure_store()
    {
        consumer = failures.check().await;
    }
    let mut others =
        if consumer.is_ok() { super::failures::check(inbox, uses.subscriptions).await } else { Vec::new() };
    if let Some(progress) = inbox.progress_store().filter(|_| consumer.is_ok() && uses.retention)
        && let Err(error) = progress.check().await
    {
        others.push(Finding::warn(
            "the inbox retention",
            format!("nothing is pruned: {}", describe(&error)),
            FIX,
        ));
    }
    let relay = if uses.config.is_some() { Ok(()) } else { outbox.check().await };
    // A service may need only one of the two, and have no privileges on the other.
    let is_needed = [
        !uses.subscriptions.is_empty() || relay.is_err(),
        uses.subscriptions.is_empty() && consumer.is_err(),
    ];
    let checks = [("the inbox", consumer), ("the outbox", relay)];
    let finding = |((place, checked), is_needed): ((_, Result<(), StoreError>), bool)| {
        let error = checked.err()?;
        let create = if is_needed { Finding::refuse } else { Finding::warn };
        Some(create(
            place,
            format!("it cannot be used as it is: {}", describe(&error)),
            Advice::of(Some(&error), Some(FIX)).text,
        ))
    };
    checks.into_iter().zip(is_needed).filter_map(finding).chain(others).collect()
}
