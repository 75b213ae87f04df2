//! The database's startup checks, as findings.

use aftercommit::admin::driver::doctor::{OTHER_ROLE_FIX, Uses};
use aftercommit::core::{Finding, Severity};
use aftercommit_diagnostics::command::CommandError;

use super::Subject;
use crate::consume;
use crate::consumer::known;
use crate::database::{Database, DatabaseLabel, Purpose};

pub(super) async fn check(url: &str, subject: &Subject) -> Result<Vec<Finding>, CommandError> {
    let Subject { store, config, .. } = subject;
    let for_config = config.as_ref().map(|config| store.for_statements(&[config]));
    let database =
        Database::open_for(Purpose::Check, url, for_config.as_ref().unwrap_or(store), DatabaseLabel::ONLY)
            .await?;
    let findings = findings(&database, subject).await;
    let prepared = match config {
        Some(config) => consume::check(&database, config).await.map(drop),
        None => Ok(()),
    };
    let is_operator = subject.may_be_operator && prepared.is_err() && !database.admin()?.can_consume().await;
    database.close().await;
    let mut findings = findings?;
    match prepared {
        Err(error) if is_operator => {
            findings.push(Finding::unchecked("the config file", error.to_string(), OTHER_ROLE_FIX))
        }
        Err(CommandError::InvalidLine(what)) => {
            findings.push(Finding::refuse("the config file", what, "correct that line"))
        }
        Err(CommandError::Usage(what)) => {
            findings.push(Finding::refuse("the config file", what, "correct the table or the config file"))
        }
        other => other?,
    }
    Ok(findings)
}

async fn findings(database: &Database, subject: &Subject) -> Result<Vec<Finding>, CommandError> {
    let admin = database.admin()?;
    let mut uses = Uses::default();
    // Only a named consumer is known to start with this role.
    let knows_sources = subject.config.as_ref().is_none_or(|config| config.knows_sources());
    if subject.is_named && knows_sources {
        uses.subscriptions = &subject.subscriptions;
    }
    uses.may_be_operator = subject.may_be_operator;
    let mut findings =
        admin.inbox().diagnose().await.map_err(CommandError::context("failed to check the database"))?;
    // Without a server, the settings belong to each connection, and aftercommit sets them.
    if let Some([what, fix]) = database.backend().facts().failover {
        if subject.store.allow_unsafe_commit {
            findings = findings.into_iter().map(accepted).collect();
        }
        findings.push(Finding::unchecked("failover", what, fix));
    }
    if let Some(named) = uses.subscriptions.first().filter(|_| subject.config.is_none()) {
        known::warn(&admin, Some(named.consumer.as_str()), &Default::default()).await?;
    }
    findings.extend(admin.check_tables(uses).await);
    Ok(findings)
}

fn accepted(finding: Finding) -> Finding {
    // The option concerns only what stops a start.
    if finding.severity != Severity::Refuse {
        return finding;
    }
    Finding::warn(
        &finding.place,
        format!("{} (accepted with --allow-unsafe-commit)", finding.what),
        finding.fix(),
    )
}
