//! Migrations, tracked in their own table because `sqlx::migrate!` belongs to the application.
//!
//! MySQL commits each statement that creates or alters a table by itself. Every statement of the migration is therefore skipped or harmless
//! when it is repeated, and the versions are recorded last. So it can be run again wherever it was interrupted.

use std::error::Error as _;
use std::time::Duration;

use aftercommit_core::{BoxFuture, Fault, StoreError};
use aftercommit_inbox::driver::admin::Role;
use sqlx::Connection as _;
use sqlx::mysql::MySqlConnection;

use super::driver::{decode, fetch};
use super::inbox::{MySqlInbox, Shared};
use super::options::MySqlInboxOptions;
use super::syntax::DIALECT;
use super::{access, fault};
use crate::executor::Row;
use crate::migration::{
    HEARTBEATS_SINCE, Migration, OWN_TABLES, RECORD_VERSIONS, SCRIPT_HEADER, STOP_FIRST, VERSION, heartbeats,
    if_not_exists, is_in_use, is_pending, log_migrated, migration, refuse_running,
};
use crate::names::{Name, Tables, backquoted, prefixed_name};
use crate::timeout::with_timeout;

pub(super) const MIGRATION: Migration = migration!("mysql");

const OUTBOX_INDEX: &str = include_str!("../../../migrations/mysql/0004/outbox_events.sql");

/// The comment of every table, which tells it from one of the application's with the same name.
pub(super) const COMMENT: &str = "aftercommit";

/// The idle timeout frees the lock of a client that has frozen.
const SETTINGS: &str = "SET autocommit = 1, sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', sql_select_limit = 1000, \
    lock_wait_timeout = 60, wait_timeout = 60";

const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(10);

const VERSIONS: &str = "CREATE TABLE {versions} (version integer NOT NULL PRIMARY KEY, name varchar(64) NOT NULL, \
    applied_at datetime(6) NOT NULL DEFAULT (utc_timestamp(6))) ENGINE = InnoDB COMMENT = 'aftercommit'";

pub(super) const FOUND_VERSION: &str = "SELECT coalesce(max(version), 0) FROM {versions}";

impl MySqlInboxOptions {
    /// Returns what [`migrate`](crate::MySqlInbox::migrate) does, as a script for a tool such as `sqlx migrate` or Flyway.
    ///
    /// It skips what exists, so it also upgrades the tables of an earlier release.
    #[must_use]
    pub fn migration_sql(&self) -> String {
        let schema = self.schema.as_ref().map(Name::as_str);
        let create = schema.map(|name| format!("CREATE DATABASE IF NOT EXISTS {};\n", backquoted(name)));
        let versions = if_not_exists(VERSIONS) + ";\n";
        let steps = steps(0, &schema.map_or_else(|| "database()".to_owned(), |name| format!("'{name}'")));
        let script = [SCRIPT_HEADER, &create.unwrap_or_default(), &versions, &steps].concat();
        Tables::quoted_by(backquoted, schema, &self.prefix).fill(&script)
    }
}

/// The statements that migrate from version `found`. `schema` is an expression for the database's name.
fn steps(found: i32, schema: &str) -> String {
    let mut steps: String =
        MIGRATION.creations_after(found).map(|creation| if_not_exists(creation.sql)).collect();
    steps += &OWN_TABLES.replace("{select}", "SELECT");
    // SIGNAL cannot be made conditional outside a stored program.
    steps += &format!(
        "SET @aftercommit = IF({},\n    'DO `{STOP_FIRST}`', 'DO 0');\nPREPARE aftercommit FROM @aftercommit;\n",
        is_in_use(&DIALECT)
    );
    let quoted_schema = format!("CONCAT('`', REPLACE({schema}, '`', '``'), '`')");
    // Each of these checks for itself whether it has run.
    for sql in MIGRATION.alterations.iter().map(|alteration| alteration.sql).chain([OUTBOX_INDEX]) {
        steps += &sql.replace("{schema}", schema).replace("{quoted_schema}", &quoted_schema);
    }
    steps + "DEALLOCATE PREPARE aftercommit;\n" + RECORD_VERSIONS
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
        let found = match migrator.create_and_read_version().await {
            Err(error) if is_denied(&error) => return Err(explain_denial(inbox, error).await),
            found => found?,
        };
        if is_pending(found)? {
            migrator.migrate(found).await?;
            log_migrated(found);
        }
        // The migration is complete, however the connection ends.
        let _ = migrator.conn.close().await;
        Ok(())
    })
}

fn is_denied(error: &StoreError) -> bool {
    error.source().and_then(|source| source.downcast_ref()).is_some_and(fault::is_denied)
}

/// A worker migrates before its own check, which names everything that the user lacks. `error` stands if the user may read the
/// versions table, which then does not exist yet.
async fn explain_denial(inbox: &MySqlInbox, error: StoreError) -> StoreError {
    match access::require_versions(inbox, Role::Worker).await {
        Ok(()) => error,
        Err(refusal) => refusal,
    }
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

    /// Creates the database and the versions table if needed, and returns the version.
    async fn create_and_read_version(&mut self) -> Result<i32, StoreError> {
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
                    "migrating failed: this user may not create {}; migrate as a user with CREATE",
                    self.shared.tables.versions
                );
                StoreError::new(Fault::Refused, what).with_source(source)
            })?;
        }
        Ok(version(&self.run(FOUND_VERSION).await?))
    }

    async fn migrate(&mut self, found: i32) -> Result<(), StoreError> {
        let existing = self.run(&comments(self.shared, MIGRATION.tables())).await?;
        // A recorded version shows that the tables are ours, whatever their comments have become.
        if found == 0
            && let Some(foreign) = existing.iter().find(|row| row.text(1) != Some(COMMENT))
        {
            let what = format!(
                "migrating failed: the application has a table named {}; set a table prefix or another schema",
                foreign.string(0)
            );
            return Err(StoreError::new(Fault::Schema, what));
        }
        let prefix = &self.shared.options.prefix;
        let exists = |table: &str| existing.iter().any(|row| row.string(0) == prefixed_name(prefix, table));
        if found == HEARTBEATS_SINCE {
            let mut instances = Vec::new();
            for (_, sql) in heartbeats(&DIALECT).iter().filter(|(table, _)| exists(table)) {
                instances.extend(self.run(sql).await?.iter().map(|row| row.string(0)));
            }
            refuse_running(found, &instances)?;
        }
        if found == 0 && exists("{failures}") {
            // The tables may have been truncated, which also resets the first id of stored failures.
            self.run("ALTER TABLE {failures} AUTO_INCREMENT = 1000000000001").await?;
        }
        match self.try_run(steps(found, &self.shared.schema_sql()).trim_end()).await {
            Err(source) if found > 0 && fault::is_denied(&source) => {
                let what = format!(
                    "this user may not upgrade the inbox and outbox tables from version {found} to {VERSION}; migrate as a user \
                     with CREATE, ALTER and DROP, and with access to their rows"
                );
                Err(StoreError::new(Fault::Refused, what).with_source(source))
            }
            result => result.map(drop).map_err(failed),
        }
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

/// Returns the name and the comment of each of these tables that exists and that the user may see.
pub(super) fn comments<'a>(shared: &Shared, tables: impl IntoIterator<Item = &'a str>) -> String {
    let queries = tables.into_iter().map(|table| {
        format!(
            "SELECT '{0}', table_comment FROM information_schema.tables WHERE table_schema = {1} AND table_name = '{0}'",
            prefixed_name(&shared.options.prefix, table),
            shared.schema_sql()
        )
    });
    Vec::from_iter(queries).join("; ")
}

pub(super) fn version(rows: &[Row]) -> i32 {
    rows.first().map_or(0, |row| row.count(0).try_into().unwrap_or(i32::MAX))
}

/// Whether this is the name of one of the store's tables. A server may store names in lower case.
pub(super) fn is_own(inbox: &MySqlInbox, table_name: &str) -> bool {
    MIGRATION
        .tables()
        .any(|table| prefixed_name(&inbox.0.options.prefix, table).eq_ignore_ascii_case(table_name))
}
