//! Migrations, tracked in their own table because `sqlx::migrate!` belongs to the application.

use std::path::Path;

use aftercommit_core::StoreError;
use sqlx::sqlite::SqliteConnection;
use sqlx::{AssertSqlSafe, Connection};

use super::fault;
use super::options::SqliteInboxOptions;
use super::sequence_sql::ADVANCE;
use super::statements::{self, BEGIN};
use super::syntax::DIALECT;
use crate::counters::count_failure;
use crate::migration::{
    Alteration, HEARTBEATS_SINCE, Migration, OWN_TABLES, RECORD_VERSIONS, SCRIPT_HEADER, STOP_FIRST, VERSION,
    heartbeats, if_not_exists, is_in_use, is_pending, log_migrated, migration, missing_table, refuse_running,
    require_current,
};
use crate::names::{Tables, prefixed_name};
use crate::roles::refuse_missing;

const MIGRATION: Migration = migration!("sqlite");

const OUTBOX_INDEX: &str = include_str!("../../../migrations/sqlite/0004/outbox_events.sql");

/// Returns a row if [`OUTBOX_INDEX`] exists.
pub(super) const FIND_OUTBOX_INDEX: &str =
    "SELECT 1 FROM sqlite_schema WHERE name = '{prefix}outbox_append_order'";

const VERSIONS: &str = "CREATE TABLE {versions} (version INTEGER PRIMARY KEY CHECK (version > 0), \
    name TEXT NOT NULL, applied_at TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now'))) STRICT";

/// The first id of stored failures is a row, which a copy of the schema lacks.
const FIRST_FAILURE_ID: &str = "INSERT INTO sqlite_sequence (name, seq) SELECT '{prefix}inbox_failures', 1000000000000 \
    WHERE NOT EXISTS (SELECT 1 FROM sqlite_sequence WHERE name = '{prefix}inbox_failures');\n";

impl SqliteInboxOptions {
    /// Returns what [`migrate`](crate::SqliteInbox::migrate) does, as a script for a tool such as `sqlx migrate` or Flyway.
    ///
    /// It also upgrades the tables of an earlier release. SQLite cannot skip a change of columns, so the script fails for tables that
    /// already have its version.
    #[must_use]
    pub fn migration_sql(&self) -> String {
        let is_current = format!("EXISTS (SELECT 1 FROM {{versions}} WHERE version >= {VERSION})");
        let not_needed =
            format!("the tables of aftercommit already have version {VERSION}, so omit this script");
        let mut script = SCRIPT_HEADER.to_owned() + &creations(0);
        script += &fail_if(&is_current, &not_needed);
        script += &fail_if(&is_in_use(&DIALECT), STOP_FIRST);
        script.extend(MIGRATION.alterations.iter().map(|alteration| alteration.sql));
        self.tables().fill(&(script + OUTBOX_INDEX + RECORD_VERSIONS))
    }
}

/// The statements that create what a database at version `found` lacks.
fn creations(found: i32) -> String {
    let tables: String = MIGRATION.creations_after(found).map(|creation| creation.sql).collect();
    // That statement cannot be repeated, unlike `FIRST_FAILURE_ID`.
    let tables: String = tables
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("INSERT INTO sqlite_sequence"))
        .collect();
    let own_tables = OWN_TABLES.replace("{select}", "SELECT");
    if_not_exists(&[VERSIONS, ";\n", &tables, FIRST_FAILURE_ID, &own_tables].concat())
}

/// Statements that fail with this message if the condition holds. SQLite raises errors only in constraints and triggers.
fn fail_if(condition: &str, message: &str) -> String {
    format!(
        "CREATE TEMPORARY TABLE aftercommit_check (fails CONSTRAINT \"{message}\" CHECK (NOT fails));\n\
         INSERT INTO aftercommit_check SELECT {condition};\nDROP TABLE aftercommit_check;\n"
    )
}

/// Whether [`run`] has nothing to do. It only reads.
pub(super) async fn is_current(
    conn: &mut SqliteConnection,
    options: &SqliteInboxOptions,
) -> Result<bool, sqlx::Error> {
    if version(conn, options).await? != Some(VERSION) {
        return Ok(false);
    }
    Ok(sqlx::query(options.tables().sql(FIND_OUTBOX_INDEX)).fetch_optional(conn).await?.is_some())
}

/// Runs in one transaction, whose write lock excludes other instances.
pub(super) async fn run(
    conn: &mut SqliteConnection,
    file: &Path,
    options: &SqliteInboxOptions,
) -> Result<(), StoreError> {
    let failed = |source| fault::error(file, fault::of_own(&source), "migrating", source);
    let tables = options.tables();
    let mut transaction = conn.begin_with(BEGIN).await.map_err(failed)?;
    let found = version(&mut transaction, options).await.map_err(failed)?.unwrap_or(0);
    if !is_pending(found).map_err(|error| with_path(file, &error))? {
        // A relay does not start without this index. The startup check reports a missing table.
        if exists(&mut transaction, &tables.events).await.map_err(failed)? {
            sqlx::raw_sql(tables.sql(OUTBOX_INDEX)).execute(&mut *transaction).await.map_err(failed)?;
        }
        return transaction.commit().await.map_err(failed);
    }
    sqlx::raw_sql(tables.sql(&creations(found))).execute(&mut *transaction).await.map_err(failed)?;
    if found == HEARTBEATS_SINCE {
        let running = heartbeats(&DIALECT).map(|(_, query)| query).join(" UNION ALL ");
        let running = sqlx::query_scalar(tables.sql(&running));
        let instances: Vec<String> = running.fetch_all(&mut *transaction).await.map_err(failed)?;
        refuse_running(found, &instances).map_err(|error| with_path(file, &error))?;
    }
    alter(&mut transaction, &tables).await.map_err(failed)?;
    transaction.commit().await.map_err(failed)?;
    log_migrated(found);
    Ok(())
}

async fn alter(conn: &mut SqliteConnection, tables: &Tables) -> Result<(), sqlx::Error> {
    for alteration in MIGRATION.alterations {
        // It has run if the versions table has lost its rows, as after a schema-only dump.
        if !has_run(conn, tables, alteration).await? {
            sqlx::raw_sql(tables.sql(alteration.sql)).execute(&mut *conn).await?;
        }
    }
    sqlx::raw_sql(tables.sql(OUTBOX_INDEX)).execute(&mut *conn).await?;
    sqlx::raw_sql(tables.sql(RECORD_VERSIONS)).execute(conn).await.map(drop)
}

async fn has_run(
    conn: &mut SqliteConnection,
    tables: &Tables,
    alteration: &Alteration,
) -> Result<bool, sqlx::Error> {
    let table = tables.fill(alteration.table);
    let query = sqlx::query_scalar("SELECT count(*) > 0 FROM pragma_table_info(?1) WHERE name = ?2");
    query.bind(table.trim_matches('"')).bind(alteration.column).fetch_one(conn).await
}

/// Rejects missing tables and other schema versions.
pub(super) async fn check(
    conn: &mut SqliteConnection,
    file: &Path,
    options: &SqliteInboxOptions,
) -> Result<(), StoreError> {
    let failed = |source| fault::error(file, fault::of_own(&source), "checking the tables", source);
    let tables = options.tables();
    let found = version(conn, options).await.map_err(failed)?;
    let found = found.ok_or_else(|| with_path(file, &missing_table(&tables.versions)))?;
    require_current(found).map_err(|error| with_path(file, &error))?;
    let query = sqlx::query_scalar("SELECT name FROM sqlite_schema WHERE type = 'table'");
    let existing: Vec<String> = query.fetch_all(&mut *conn).await.map_err(failed)?;
    let names = MIGRATION.tables().map(|table| prefixed_name(&options.prefix, table));
    let missing: Vec<String> = names.filter(|name| !existing.contains(name)).collect();
    let versions = prefixed_name(&options.prefix, "{versions}");
    refuse_missing(&missing, &versions).map_err(|error| with_path(file, &error))?;
    // An unrelated table may have the same name. Without the expected key, duplicates would go undetected.
    for statement in [statements::CLAIM, &count_failure(&DIALECT, "?1, ?2, ?3"), ADVANCE] {
        let sql = format!("EXPLAIN {}", tables.fill(statement));
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *conn).await.map_err(failed)?;
    }
    Ok(())
}

fn with_path(file: &Path, error: &StoreError) -> StoreError {
    StoreError::new(error.fault(), format!("{}: {error}", file.display()))
}

/// `None` if the versions table does not exist.
async fn version(
    conn: &mut SqliteConnection,
    options: &SqliteInboxOptions,
) -> Result<Option<i32>, sqlx::Error> {
    let tables = options.tables();
    if !exists(conn, &tables.versions).await? {
        return Ok(None);
    }
    let sql = tables.fill("SELECT coalesce(max(version), 0) FROM {versions}");
    sqlx::query_scalar(AssertSqlSafe(sql)).fetch_one(conn).await.map(Some)
}

async fn exists(conn: &mut SqliteConnection, table: &str) -> Result<bool, sqlx::Error> {
    let sql = "SELECT count(*) > 0 FROM sqlite_schema WHERE type = 'table' AND name = ?1";
    sqlx::query_scalar(sql).bind(table.trim_matches('"')).fetch_one(conn).await
}
