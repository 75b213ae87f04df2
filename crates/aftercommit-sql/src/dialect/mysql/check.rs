//! Startup checks of durability settings, tables and privileges.

use aftercommit_core::{BoxFuture, Finding, Severity};
use aftercommit_inbox::{Fault, StoreError};

use super::inbox::MySqlInbox;
use super::migrate;
use super::settings::{self, Settings};
use crate::executor::{Database as _, READ_WRITE};
use crate::names::backquoted;
use crate::server::Feature;

/// The placeholders of the tables that a feature needs, with their privileges.
const fn privileges(feature: Feature) -> &'static [(&'static str, &'static [&'static str])] {
    match feature {
        Feature::Inbox => &[("{messages}", READ_WRITE), ("{attempts}", READ_WRITE)],
        Feature::Outbox => &[("{events}", READ_WRITE)],
        Feature::Leases => &[("{leases}", READ_WRITE)],
        Feature::Failures => {
            &[("{failures}", READ_WRITE), ("{failure_keys}", READ_WRITE), ("{sequences}", &["SELECT"])]
        }
        Feature::Retention => &[
            ("{retention}", &["SELECT", "INSERT", "UPDATE"]),
            ("{leases}", &["SELECT", "DELETE"]),
            ("{archive}", &["SELECT", "INSERT", "UPDATE"]),
        ],
    }
}

pub(super) fn run(inbox: &MySqlInbox, feature: Feature) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(async move {
        let settings = read_settings(inbox).await?;
        settings.can_write()?;
        migrate::check_version(inbox).await?;
        for (table, privileges) in privileges(feature) {
            require(inbox, table, privileges).await?;
        }
        let findings = settings.unsafe_settings().chain(non_transactional(inbox).await?);
        let (refused, reported): (Vec<_>, Vec<_>) =
            findings.partition(|finding| finding.severity == Severity::Refuse);
        let describe = |findings: Vec<Finding>| {
            Vec::from_iter(findings.iter().map(|it| format!("{}: {}; {}", it.place, it.what, it.fix())))
                .join("; ")
        };
        if !reported.is_empty() && matches!(feature, Feature::Inbox | Feature::Outbox) {
            tracing::warn!("{}", describe(reported));
        }
        if refused.is_empty() {
            return Ok(());
        }
        let what = format!("commits are not durable: {}", describe(refused));
        if !inbox.0.options.allow_unsafe_commit {
            return Err(StoreError::new(Fault::Unsafe, what));
        }
        tracing::warn!("{what}");
        Ok(())
    })
}

/// The settings and tables that can lose commits, whether or not the store's tables exist.
pub(super) fn durability(inbox: &MySqlInbox) -> BoxFuture<'_, Result<Vec<Finding>, StoreError>> {
    Box::pin(async move {
        Ok(read_settings(inbox).await?.unsafe_settings().chain(non_transactional(inbox).await?).collect())
    })
}

async fn read_settings(inbox: &MySqlInbox) -> Result<Settings, StoreError> {
    let rows = inbox.select("checking the settings", settings::QUERY, &[]).await?;
    Ok(Settings(rows.iter().map(|row| (row.string(0), row.string(1))).collect()))
}

async fn require(inbox: &MySqlInbox, table: &str, privileges: &[&str]) -> Result<(), StoreError> {
    if inbox.allows(table, privileges).await? {
        return Ok(());
    }
    let (name, privileges) = (inbox.0.tables.fill(table), privileges.join(", "));
    let user = inbox.select("checking privileges", "SELECT current_user()", &[]).await?;
    let (user, host) = user.first().and_then(|row| row.text(0)?.rsplit_once('@')).unwrap_or_default();
    let grant = format!("GRANT {privileges} ON {name} TO {}@{}", backquoted(user), backquoted(host));
    // A user without any privilege on a table cannot tell whether it exists.
    let what = if migrate::is_visible(inbox, table).await? {
        format!("the user lacks a required privilege; run {grant}")
    } else {
        format!(
            "table {name} is missing or hidden from this user; run migrate(), or if it exists, run {grant}"
        )
    };
    Err(StoreError::new(Fault::Schema, what))
}

/// Describes the tables that cannot roll back, in the store's database and the connection's. Those of the store are refused. Those of the
/// application are only reported, because its handlers may never write them.
async fn non_transactional(inbox: &MySqlInbox) -> Result<Vec<Finding>, StoreError> {
    let tables = |schema: &str| {
        format!(
            "SELECT table_schema, table_name, engine, table_comment = '{}' FROM information_schema.tables \
             WHERE table_schema = {schema} AND engine IN (SELECT engine FROM information_schema.engines WHERE transactions = 'NO')",
            migrate::COMMENT
        )
    };
    let sql = format!("{} UNION {} ORDER BY 1, 2", tables(&inbox.0.schema_sql()), tables("database()"));
    let rows = inbox.select("checking the tables' storage engines", &sql, &[]).await?;
    let findings = rows.iter().map(|row| {
        let table = [0, 1].map(|column| backquoted(&row.string(column))).join(".");
        let (place, fix) =
            (format!("{table} uses {}", row.string(2)), format!("run ALTER TABLE {table} ENGINE = InnoDB"));
        if row.is_true(3) && migrate::is_own(inbox, &row.string(1)) {
            Finding::refuse(place, "its rows stay when their transaction rolls back", fix)
        } else {
            Finding::risk(
                place,
                "a write to it stays when its transaction rolls back, so a retry repeats it",
                fix,
            )
        }
    });
    Ok(findings.collect())
}
