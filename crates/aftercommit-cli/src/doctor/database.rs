//! The database's startup checks, as findings.

use aftercommit::admin::doctor::{OTHER_ROLE_FIX, Uses};
use aftercommit::core::Finding;

use super::Subject;
use crate::consume::check_statements;
use crate::database::{Database, DatabaseLabel, Purpose};
use crate::error::CliError;

pub(super) async fn check(url: &str, subject: &Subject) -> Result<Vec<Finding>, CliError> {
    let Subject { store, config, .. } = subject;
    let for_config = config.as_ref().map(|config| store.for_statements(config.total_lanes()));
    let database =
        Database::open_for(Purpose::Check, url, for_config.as_ref().unwrap_or(store), DatabaseLabel::ONLY)
            .await?;
    let findings = findings(&database, subject).await;
    let prepared = match config {
        Some(config) => check_statements(&database, config).await,
        None => Ok(()),
    };
    let is_operator = subject.may_be_operator && prepared.is_err() && !database.admin()?.can_consume().await;
    database.close().await;
    let mut findings = findings?;
    match prepared {
        Err(error) if is_operator => {
            findings.push(Finding::unchecked("the config file", error.to_string(), OTHER_ROLE_FIX))
        }
        Err(CliError::InvalidLine(what)) => {
            findings.push(Finding::refuse("the config file", what, "correct that line"))
        }
        other => other?,
    }
    Ok(findings)
}

async fn findings(database: &Database, subject: &Subject) -> Result<Vec<Finding>, CliError> {
    let (admin, mut uses) = (database.admin()?, Uses::default());
    (uses.subscriptions, uses.retention) = (&subject.subscriptions, subject.retention.is_some());
    (uses.skips_outbox, uses.may_be_operator) = (subject.config.is_some(), subject.may_be_operator);
    let durability =
        admin.inbox().diagnose().await.map_err(CliError::context("failed to check the database"))?;
    let durability = match database {
        #[cfg(feature = "postgres")]
        Database::Postgres(_) => on_postgres(durability, subject.store.allow_unsafe_commit),
        // Its settings belong to each connection, and aftercommit sets them.
        #[cfg(feature = "sqlite")]
        Database::Sqlite(_) => durability,
    };
    Ok([durability, admin.check_tables(uses).await].concat())
}

#[cfg(feature = "postgres")]
fn on_postgres(mut findings: Vec<Finding>, allows_unsafe_commit: bool) -> Vec<Finding> {
    if allows_unsafe_commit {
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
    findings
}
