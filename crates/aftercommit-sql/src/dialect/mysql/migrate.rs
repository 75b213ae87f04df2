//! Migrations, tracked in their own table because `sqlx::migrate!` belongs to the application.
//!
//! MySQL commits each CREATE TABLE by itself. A table is therefore one statement with all its indexes, which is skipped if the table
//! exists, and a version is recorded after its tables. So a migration can be run again wherever it was interrupted.

use std::time::Duration;

use aftercommit_core::BoxFuture;
use aftercommit_inbox::{Fault, StoreError};
use sqlx::Connection as _;
use sqlx::mysql::MySqlConnection;

use super::driver::{decode, fetch};
use super::fault;
use super::inbox::{MySqlInbox, Shared};
use super::options::MySqlInboxOptions;
use crate::executor::{Database as _, Row};
use crate::migration::{
    Addition, Migration, RECORD_VERSIONS, SCRIPT_HEADER, additions, current, if_not_exists, missing,
    missing_table,
};
use crate::names::{Name, Tables, backquoted};
use crate::timeout::with_timeout;

const MIGRATIONS: &[Migration] = &[
    Migration { version: 1, name: "inbox", sql: include_str!("../../../migrations/mysql/0001_inbox.sql") },
    Migration { version: 2, name: "outbox", sql: include_str!("../../../migrations/mysql/0002_outbox.sql") },
    Migration {
        version: 3,
        name: "sequences",
        sql: include_str!("../../../migrations/mysql/0003_sequences.sql"),
    },
];

/// The tables that [`MIGRATIONS`] create.
const TABLES: [&str; 4] = ["{messages}", "{attempts}", "{events}", "{sequences}"];

const ADDITIONS: &[Addition] = additions!("mysql");

/// The comment of every table, which tells it from one of the application's with the same name.
pub(super) const COMMENT: &str = "aftercommit";

/// The idle timeout frees the lock of a client that has frozen.
const SETTINGS: &str = "SET autocommit = 1, sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', sql_select_limit = 1000, \
    lock_wait_timeout = 60, wait_timeout = 60";

const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);

const VERSIONS: &str = "CREATE TABLE {versions} (version integer NOT NULL PRIMARY KEY, name varchar(64) NOT NULL, \
    applied_at datetime(6) NOT NULL DEFAULT (utc_timestamp(6))) ENGINE = InnoDB COMMENT = 'aftercommit'";

const VERSION: &str = "SELECT coalesce(max(version), 0) FROM {versions}";

impl MySqlInboxOptions {
    /// Returns what [`migrate`](crate::MySqlInbox::migrate) creates, as a script for a tool such as `sqlx migrate` or Flyway.
    ///
    /// It skips what exists, so it also upgrades the tables of an earlier release.
    #[must_use]
    pub fn migration_sql(&self) -> String {
        let schema = self.schema.as_ref().map(Name::as_str);
        let create = schema.map(|name| format!("CREATE DATABASE IF NOT EXISTS {};\n", backquoted(name)));
        let steps = if_not_exists(VERSIONS, MIGRATIONS, ADDITIONS);
        let script = [SCRIPT_HEADER, &create.unwrap_or_default(), &steps, RECORD_VERSIONS].concat();
        Tables::quoted_by(backquoted, schema, &self.prefix).fill(&script)
    }
}

/// A connection outside the pool, which takes the migration lock with it when it is closed.
struct Migrator<'a> {
    conn: MySqlConnection,
    shared: &'a Shared,
}

pub(super) fn run(inbox: &MySqlInbox) -> BoxFuture<'_, Result<(), StoreError>> {
    Box::pin(async move {
        inbox.schema().await?;
        let mut migrator = Migrator { conn: inbox.acquire().await?.detach(), shared: &inbox.0 };
        migrator.lock().await?;
        migrator.apply_versions().await?;
        migrator.add_tables().await?;
        // The migration is complete, however the connection ends.
        let _ = migrator.conn.close().await;
        Ok(())
    })
}

impl Migrator<'_> {
    async fn try_run(&mut self, sql: &str) -> Result<Vec<Row>, sqlx::Error> {
        with_timeout(RESPONSE_TIMEOUT, fetch(&mut self.conn, self.shared.tables.fill(sql)))
            .await
            .and_then(decode)
    }

    async fn run(&mut self, sql: &str) -> Result<Vec<Row>, StoreError> {
        self.try_run(sql).await.map_err(failed)
    }

    async fn lock(&mut self) -> Result<(), StoreError> {
        let sql = format!(
            "{SETTINGS}; SELECT get_lock({}, {})",
            self.shared.lock_name("migration"),
            LOCK_TIMEOUT.as_secs()
        );
        if self.run(&sql).await?.iter().any(|row| row.is_true(0)) {
            return Ok(());
        }
        Err(StoreError::new(
            Fault::Conflict,
            "migrating failed: another instance is still migrating; try again",
        ))
    }

    async fn apply_versions(&mut self) -> Result<(), StoreError> {
        if self.run(&comments(self.shared, ["{versions}"])).await?.is_empty() {
            // CREATE … IF NOT EXISTS needs the CREATE privilege even when the database exists.
            let exists = format!(
                "SELECT 1 FROM information_schema.schemata WHERE schema_name = {}",
                self.shared.schema_sql()
            );
            if let (Some(schema), true) = (&self.shared.schema, self.run(&exists).await?.is_empty()) {
                self.run(&format!("CREATE DATABASE IF NOT EXISTS {}", backquoted(schema))).await?;
            }
            self.try_run(VERSIONS).await.map_err(|source| {
                if !fault::is_denied(&source) {
                    return failed(source);
                }
                let what = format!(
                    "migrating failed: this user may neither read nor create {}; if it exists, grant SELECT on it, and otherwise \
                     migrate as a user with CREATE",
                    self.shared.tables.versions
                );
                StoreError::new(Fault::Refused, what).with_source(source)
            })?;
        }
        let steps = missing(MIGRATIONS, version(&self.run(VERSION).await?))?;
        if steps.len() == MIGRATIONS.len() {
            // The tables may have been truncated, which also resets the first id of stored failures.
            let failures = self.run(&comments(self.shared, ["{failures}"])).await?;
            if failures.iter().any(|row| row.text(1) == Some(COMMENT)) {
                self.run("ALTER TABLE {failures} AUTO_INCREMENT = 1000000000001").await?;
            }
        }
        for step in steps {
            let created = TABLES.into_iter().filter(|table| step.sql.contains(table));
            if let Some(row) = self
                .run(&comments(self.shared, created))
                .await?
                .iter()
                .find(|row| row.text(1) != Some(COMMENT))
            {
                let what = format!(
                    "migrating failed: the application has a table named {}; set a table prefix or another schema",
                    row.string(0)
                );
                return Err(StoreError::new(Fault::Schema, what));
            }
            self.run(&format!(
                "{}INSERT INTO {{versions}} (version, name) VALUES ({}, '{}')",
                step.sql, step.version, step.name
            ))
            .await?;
            tracing::info!(version = step.version, name = step.name, "migrated the inbox and outbox tables");
        }
        Ok(())
    }

    /// An application may call `migrate()` at every start with a user who cannot create tables. It must still start after an
    /// upgrade, as long as it uses no feature that needs them.
    async fn add_tables(&mut self) -> Result<(), StoreError> {
        let found = self.run(&comments(self.shared, ADDITIONS.iter().map(|addition| addition.table))).await?;
        for addition in absent(self.shared, &found) {
            match self.try_run(addition.sql.trim_end()).await {
                // The table may well exist, because the user cannot see one without a privilege on it.
                Err(source) if fault::is_denied(&source) => tracing::debug!(
                    table = addition.name,
                    "this user may neither access nor create a table that an optional feature needs"
                ),
                result => drop(result.map_err(failed)?),
            }
        }
        Ok(())
    }
}

fn failed(source: sqlx::Error) -> StoreError {
    match fault::of_statement(&source) {
        // The usual advice to run migrate() does not apply here.
        Fault::Schema => {
            StoreError::new(Fault::Schema, "migration failed: the tables were modified externally")
                .with_source(source)
        }
        _ => fault::error("migrating", source),
    }
}

/// The name of a placeholder's table, with the prefix and without quotes.
fn name(prefix: &Name, table: &str) -> String {
    Tables::quoted_by(str::to_owned, None, prefix).fill(table)
}

/// Returns the name and the comment of each of these tables that exists and that the user may see.
fn comments<'a>(shared: &Shared, tables: impl IntoIterator<Item = &'a str>) -> String {
    let queries = tables.into_iter().map(|table| {
        format!(
            "SELECT '{0}', table_comment FROM information_schema.tables WHERE table_schema = {1} AND table_name = '{0}'",
            name(&shared.options.prefix, table),
            shared.schema_sql()
        )
    });
    Vec::from_iter(queries).join("; ")
}

/// The additions that the result of [`comments`] lacks.
fn absent(shared: &Shared, found: &[Row]) -> Vec<Addition> {
    let exists = |addition: &Addition| {
        found.iter().any(|row| row.string(0) == name(&shared.options.prefix, addition.table))
    };
    ADDITIONS.iter().filter(|addition| !exists(addition)).copied().collect()
}

fn version(rows: &[Row]) -> i32 {
    rows.first().map_or(0, |row| row.count(0).try_into().unwrap_or(i32::MAX))
}

pub(super) fn pending(inbox: &MySqlInbox) -> BoxFuture<'_, Result<Vec<Addition>, StoreError>> {
    Box::pin(async move {
        let sql = comments(&inbox.0, ADDITIONS.iter().map(|addition| addition.table));
        Ok(absent(&inbox.0, &inbox.select("checking the tables", &sql, &[]).await?))
    })
}

pub(super) async fn is_visible(inbox: &MySqlInbox, table: &str) -> Result<bool, StoreError> {
    Ok(!inbox.select("checking the tables", &comments(&inbox.0, [table]), &[]).await?.is_empty())
}

/// Whether this is the name of one of the store's tables. A server may store names in lower case.
pub(super) fn is_own(inbox: &MySqlInbox, table_name: &str) -> bool {
    let mut tables = TABLES.into_iter().chain(ADDITIONS.iter().map(|addition| addition.table));
    tables.any(|table| name(&inbox.0.options.prefix, table).eq_ignore_ascii_case(table_name))
}

/// Rejects a missing versions table and other schema versions.
pub(super) async fn check_version(inbox: &MySqlInbox) -> Result<(), StoreError> {
    inbox.schema().await?;
    if !is_visible(inbox, "{versions}").await? {
        let what = format!("{}; if it exists, grant SELECT on it", missing_table(&inbox.0.tables.versions));
        return Err(StoreError::new(Fault::Schema, what));
    }
    current(MIGRATIONS, version(&inbox.select("checking the tables", VERSION, &[]).await?))
}
