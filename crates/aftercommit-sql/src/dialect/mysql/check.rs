//! A worker's startup check, and the server's durability settings.

use aftercommit_core::{BoxFuture, Finding, StoreError};
use aftercommit_inbox::driver::admin::Role;

use super::inbox::MySqlInbox;
use super::settings::{self, Settings};
use super::{access, migrate};
use crate::durability::{Unsafe, describe};
use crate::executor::Database as _;
use crate::names::backquoted;

pub(super) fn run(inbox: &MySqlInbox) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(async move {
        let settings = read_settings(inbox).await?;
        settings.can_write()?;
        access::check(inbox, Role::Worker).await?;
        let (own, others) = non_transactional(inbox).await?;
        if !others.is_empty() {
            tracing::warn!("{}", describe(&others));
        }
        inbox.0.options.accepted.check(settings.unsafe_settings().chain(own))
    })
}

/// The settings and tables that can lose commits, whether or not the store's tables exist.
pub(super) fn durability(inbox: &MySqlInbox) -> BoxFuture<'_, Result<Vec<Finding>, StoreError>> {
    Box::pin(async move { durability_with(inbox, &read_settings(inbox).await?).await })
}

async fn durability_with(inbox: &MySqlInbox, settings: &Settings) -> Result<Vec<Finding>, StoreError> {
    let (own, others) = non_transactional(inbox).await?;
    Ok([inbox.0.options.accepted.findings(settings.unsafe_settings().chain(own)), others].concat())
}

/// [`durability`], and what this store's transactions do to other programs.
pub(super) async fn diagnose(inbox: &MySqlInbox) -> Result<Vec<Finding>, StoreError> {
    let settings = read_settings(inbox).await?;
    let mut findings = durability_with(inbox, &settings).await?;
    if !inbox.0.options.is_plain {
        findings.extend(settings.xa_in_binlog());
    }
    Ok(findings)
}

async fn read_settings(inbox: &MySqlInbox) -> Result<Settings, StoreError> {
    let rows = inbox.select("checking the settings", settings::QUERY).await?;
    Ok(Settings(rows.iter().map(|row| (row.string(0), row.string(1))).collect()))
}

/// Describes the tables that cannot roll back, in the store's database and the connection's. Those of the store are refused. Those of the
/// application are only reported, because its handlers may never write them.
async fn non_transactional(inbox: &MySqlInbox) -> Result<(Vec<Unsafe>, Vec<Finding>), StoreError> {
    let tables = |schema: &str| {
        format!(
            "SELECT table_schema, table_name, engine, table_comment = '{}' FROM information_schema.tables \
             WHERE table_schema = {schema} AND engine IN (SELECT engine FROM information_schema.engines WHERE transactions = 'NO')",
            migrate::COMMENT
        )
    };
    let sql = format!("{} UNION {} ORDER BY 1, 2", tables(&inbox.0.schema_sql()), tables("database()"));
    let rows = inbox.select("checking the tables' storage engines", &sql).await?;
    let mut own = Vec::new();
    let mut others = Vec::new();
    for row in rows {
        let table = [0, 1].map(|column| backquoted(&row.string(column))).join(".");
        let place = format!("{table} uses {}", row.string(2));
        let fix = format!("run ALTER TABLE {table} ENGINE = InnoDB");
        if row.is_true(3) && migrate::is_own(inbox, &row.string(1)) {
            let what = "its rows stay when their transaction rolls back";
            own.push(("non_transactional_tables", Finding::refuse(place, what, fix)));
        } else {
            let what = "a write to it stays when its transaction rolls back, so a retry repeats it";
            others.push(Finding::risk(place, what, fix));
        }
    }
    Ok((own, others))
}
