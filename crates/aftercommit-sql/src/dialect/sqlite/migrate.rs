//! Migrations, tracked in their own table because `sqlx::migrate!` belongs to the application.

use std::path::Path;

use aftercommit_inbox::StoreError;
use sqlx::sqlite::SqliteConnection;
use sqlx::{AssertSqlSafe, Connection};

use super::fault;
use super::options::SqliteInboxOptions;
use super::sequence_sql::ADVANCE;
use super::statements::{self, BEGIN};
use super::syntax::DIALECT;
use crate::counters::count_failure;
use crate::migration::{
    Addition, Migration, RECORD_VERSIONS, SCRIPT_HEADER, additions, current, if_not_exists, missing,
    missing_table,
};

const MIGRATIONS: &[Migration] = &[
    Migration { version: 1, name: "inbox", sql: include_str!("../../../migrations/sqlite/0001_inbox.sql") },
    Migration { version: 2, name: "outbox", sql: include_str!("../../../migrations/sqlite/0002_outbox.sql") },
    Migration {
        version: 3,
        name: "sequences",
        sql: include_str!("../../../migrations/sqlite/0003_sequences.sql"),
    },
];

const ADDITIONS: &[Addition] = additions!("sqlite");

/// Leaves the schema version unchanged, as an [`Addition`] does.
const UNSEQUENCED_INDEX: &str = include_str!("../../../migrations/sqlite/additive/outbox_unsequenced.sql");

const VERSIONS: &str = "CREATE TABLE {versions} (version INTEGER PRIMARY KEY CHECK (version > 0), \
    name TEXT NOT NULL, applied_at TEXT NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now'))) STRICT";

/// The first id of stored failures is a row, which a copy of the schema lacks.
const FIRST_FAILURE_ID: &str = "INSERT INTO sqlite_sequence (name, seq) SELECT '{prefix}inbox_failures', 1000000000000 \
    WHERE NOT EXISTS (SELECT 1 FROM sqlite_sequence WHERE name = '{prefix}inbox_failures');\n";

impl SqliteInboxOptions {
    /// Returns what [`migrate`](crate::SqliteInbox::migrate) creates, as a script for a tool such as `sqlx migrate` or Flyway.
    ///
    /// It skips what exists, so it also upgrades the tables of an earlier release.
    #[must_use]
    pub fn migration_sql(&self) -> String {
        let steps = if_not_exists(VERSIONS, MIGRATIONS, ADDITIONS);
        let steps: String = steps
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("INSERT INTO sqlite_sequence"))
            .collect();
        self.tables()
            .fill(&[SCRIPT_HEADER, &steps, FIRST_FAILURE_ID, UNSEQUENCED_INDEX, RECORD_VERSIONS].concat())
    }
}

/// Whether [`run`] has nothing to do. It only reads.
pub(super) async fn is_current(
    conn: &mut SqliteConnection,
    options: &SqliteInboxOptions,
) -> Result<bool, sqlx::Error> {
    let index = options
        .tables()
        .sql("SELECT count(*) > 0 FROM sqlite_schema WHERE name = '{prefix}outbox_unsequenced'");
    let has_current_version =
        version(conn, options).await?.is_some_and(|found| current(MIGRATIONS, found).is_ok());
    if !has_current_version || !pending(conn, options).await?.is_empty() {
        return Ok(false);
    }
    sqlx::query_scalar::<_, bool>(index).fetch_one(conn).await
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
    // Migrations are atomic, so an empty versions table has lost its rows.
    if version(&mut transaction, options).await.map_err(failed)? == Some(0) {
        sqlx::raw_sql(AssertSqlSafe(options.migration_sql()))
            .execute(&mut *transaction)
            .await
            .map_err(failed)?;
    }
    let found = if let Some(found) = version(&mut transaction, options).await.map_err(failed)? {
        found
    } else {
        let sql = AssertSqlSafe(tables.fill(VERSIONS));
        sqlx::raw_sql(sql).execute(&mut *transaction).await.map_err(failed)?;
        0
    };
    let steps = missing(MIGRATIONS, found).map_err(|error| with_path(file, &error))?;
    for step in steps {
        apply(&mut transaction, options, step).await.map_err(failed)?;
    }
    for addition in pending(&mut transaction, options).await.map_err(failed)? {
        sqlx::raw_sql(AssertSqlSafe(tables.fill(addition.sql)))
            .execute(&mut *transaction)
            .await
            .map_err(failed)?;
    }
    sqlx::raw_sql(AssertSqlSafe(tables.fill(UNSEQUENCED_INDEX)))
        .execute(&mut *transaction)
        .await
        .map_err(failed)?;
    transaction.commit().await.map_err(failed)?;
    for step in steps {
        tracing::info!(version = step.version, name = step.name, "migrated the inbox and outbox tables");
    }
    Ok(())
}

async fn apply(
    conn: &mut SqliteConnection,
    options: &SqliteInboxOptions,
    step: &Migration,
) -> Result<(), sqlx::Error> {
    let tables = options.tables();
    sqlx::raw_sql(AssertSqlSafe(tables.fill(step.sql))).execute(&mut *conn).await?;
    sqlx::query(AssertSqlSafe(tables.fill("INSERT INTO {versions} (version, name) VALUES (?1, ?2)")))
        .bind(step.version)
        .bind(step.name)
        .execute(conn)
        .await
        .map(drop)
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
    current(MIGRATIONS, found).map_err(|error| with_path(file, &error))?;
    for table in [&tables.messages, &tables.attempts, &tables.events, &tables.sequences] {
        if !exists(conn, table).await.map_err(failed)? {
            return Err(with_path(file, &missing_table(table)));
        }
    }
    // An unrelated table may have the same name. Without the expected key, duplicates would go undetected.
    for statement in [statements::CLAIM, &count_failure(&DIALECT, "?1, ?2, ?3"), ADVANCE] {
        let sql = format!("EXPLAIN {}", tables.fill(statement));
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *conn).await.map_err(failed)?;
    }
    Ok(())
}

pub(super) async fn pending(
    conn: &mut SqliteConnection,
    options: &SqliteInboxOptions,
) -> Result<Vec<Addition>, sqlx::Error> {
    let mut pending = Vec::new();
    for addition in ADDITIONS {
        if !exists(conn, &options.tables().fill(addition.table)).await? {
            pending.push(*addition);
        }
    }
    Ok(pending)
}

pub(super) fn with_path(file: &Path, error: &StoreError) -> StoreError {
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

pub(super) async fn exists(conn: &mut SqliteConnection, table: &str) -> Result<bool, sqlx::Error> {
    let sql = "SELECT count(*) > 0 FROM sqlite_schema WHERE type = 'table' AND name = ?1";
    sqlx::query_scalar(sql).bind(table.trim_matches('"')).fetch_one(conn).await
}
