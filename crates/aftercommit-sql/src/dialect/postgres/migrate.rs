//! Migrations, tracked in their own table because `sqlx::migrate!` belongs to the application.

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::admin::Role;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection, Row};

use super::inbox::PgInbox;
use super::installation::{FIND, INDEPENDENT, Installation};
use super::options::PgInboxOptions;
use super::outbox::index;
use super::syntax::DIALECT;
use super::{access, fault, grants};
use crate::migration::{
    HEARTBEATS_SINCE, Migration, OWN_TABLES, RECORD_VERSIONS, SCRIPT_HEADER, STOP_FIRST, VERSION, heartbeats,
    is_in_use, is_pending, log_migrated, migration, refuse_running,
};
use crate::names::{Name, Tables};

pub(super) const MIGRATION: Migration = migration!("postgres");

/// Migrations use one transaction and a transaction-level lock, so they are safe behind a transaction pooler and after
/// a crash.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '60s'; \
    SET LOCAL statement_timeout = '10min'; SET LOCAL idle_in_transaction_session_timeout = '60s'";

const VERSIONS: &str = "CREATE TABLE {versions} (version integer PRIMARY KEY CHECK (version > 0), \
    name text NOT NULL, applied_at timestamptz NOT NULL DEFAULT now())";

const IN_PUBLIC: &str =
    "SELECT FROM pg_tables WHERE schemaname = 'public' AND tablename = '{prefix}inbox_schema_versions'";

const INSUFFICIENT_PRIVILEGE: &str = "42501";

pub(super) fn all_tables(tables: &Tables) -> Vec<String> {
    MIGRATION.tables().map(|table| tables.fill(table)).collect()
}

impl PgInboxOptions {
    /// Returns what [`migrate`](crate::PgInbox::migrate) does, as a script for a tool such as `sqlx migrate` or Flyway.
    ///
    /// It skips what exists, so it also upgrades the tables of an earlier release.
    #[must_use]
    pub fn migration_sql(&self) -> String {
        let schema = self.schema.as_ref().map_or_else(
            || format!("(SELECT coalesce(existing, first) FROM ({FIND}) AS schemas (existing, first))"),
            |name| format!("'{}'", name.as_str()),
        );
        let index = index::script(&Tables::new(None, &self.prefix));
        SCRIPT_HEADER.to_owned() + &script(&schema, &self.prefix, &(steps(0) + &index))
    }
}

/// The PL/pgSQL statements that migrate from version `found`. They leave the outbox's rows and locks alone.
fn steps(found: i32) -> String {
    let versions = format!(
        "{VERSIONS};\nIF NOT EXISTS ({IN_PUBLIC}) THEN\n    COMMENT ON TABLE {{versions}} IS '{INDEPENDENT}';\nEND IF;\n"
    );
    let mut steps = if_missing("{versions}", &versions);
    for creation in MIGRATION.creations_after(found) {
        steps += &if_missing(creation.table, creation.sql);
    }
    steps += &OWN_TABLES.replace("{select}", "PERFORM");
    steps += &format!("IF {} THEN\n    RAISE '{STOP_FIRST}';\nEND IF;\n", is_in_use(&DIALECT));
    for alteration in MIGRATION.alterations {
        steps += &format!(
            "IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '{}'::regclass AND attname = '{}') THEN\n{}END IF;\n",
            alteration.table, alteration.column, alteration.sql
        );
    }
    steps + RECORD_VERSIONS
}

/// One statement that runs the steps in the schema which the expression `schema` names.
fn script(schema: &str, prefix: &Name, steps: &str) -> String {
    let tables: Vec<_> = MIGRATION.tables().collect();
    let steps = grants::around(steps, &tables);
    let script =
        format!(include_str!("../../../migrations/postgres/script.sql"), schema = schema, steps = steps);
    Tables::new(None, prefix).fill(&script).replace("{independent}", INDEPENDENT)
}

/// IF NOT EXISTS cannot skip an unnamed index, and would lock the table of a named one.
pub(crate) fn if_missing(relation: &str, sql: &str) -> String {
    format!("IF to_regclass('{relation}') IS NULL THEN\n{sql}END IF;\n")
}

/// `inbox` provides a second connection, if the outbox has to be indexed concurrently.
pub(super) async fn run(
    inbox: &PgInbox,
    conn: &mut PgConnection,
    target: &Installation,
    prefix: &Name,
) -> Result<(), StoreError> {
    let mut transaction = conn.begin_with(BEGIN).await.map_err(failed)?;
    lock(&mut transaction, &target.tables).await.map_err(failed)?;
    let found = match version(&mut transaction, &target.tables).await {
        Ok(found) => found.unwrap_or(0),
        Err(source) if is_denied(&source) => {
            // A worker migrates before its own check, which names everything that the role lacks.
            transaction.rollback().await.map_err(failed)?;
            access::check(conn, target, Role::Worker).await?;
            return Err(failed(source));
        }
        Err(source) => return Err(failed(source)),
    };
    let is_pending = is_pending(found)?;
    if is_pending {
        let failed = |source| failed_from(found, source);
        if found == HEARTBEATS_SINCE {
            refuse_running(found, &running(&mut transaction, &target.tables).await.map_err(failed)?)?;
        }
        let script = script(&(DIALECT.text)(&target.schema), prefix, &steps(found));
        sqlx::raw_sql(AssertSqlSafe(script)).execute(&mut *transaction).await.map_err(failed)?;
    }
    let lacks_index = index::add(&mut transaction, &target.tables).await.map_err(failed)?;
    transaction.commit().await.map_err(failed)?;
    if is_pending {
        log_migrated(found);
    }
    if lacks_index {
        let mut locker = inbox.acquire().await?.detach();
        index::build_concurrently(conn, &mut locker, &target.tables).await.map_err(failed)?;
    }
    Ok(())
}

fn failed(source: sqlx::Error) -> StoreError {
    match fault::of_statement(&source) {
        // The usual advice to run migrate() does not apply here.
        Fault::Schema => {
            let what = "migration failed: a table was altered, or belongs to the application; in that case, set a table prefix or \
                another schema";
            StoreError::new(Fault::Schema, what).with_source(source)
        }
        fault => fault::error(fault, "migrating", source),
    }
}

/// The error of an upgrade from version `found`.
fn failed_from(found: i32, source: sqlx::Error) -> StoreError {
    if found == 0 || !is_denied(&source) {
        return failed(source);
    }
    let what = format!(
        "this role may not upgrade the inbox and outbox tables from version {found} to {VERSION}; migrate as their owner"
    );
    StoreError::new(Fault::Refused, what).with_source(source)
}

fn is_denied(error: &sqlx::Error) -> bool {
    fault::code(error) == Some(INSUFFICIENT_PRIVILEGE)
}

/// The ids of the consumers and relays that are running.
async fn running(conn: &mut PgConnection, tables: &Tables) -> Result<Vec<String>, sqlx::Error> {
    let mut instances = Vec::new();
    for (table, sql) in heartbeats(&DIALECT) {
        if exists(conn, &tables.fill(table)).await? {
            let query = sqlx::query_scalar::<_, String>(AssertSqlSafe(tables.fill(&sql)));
            instances.extend(query.persistent(false).fetch_all(&mut *conn).await?);
        }
    }
    Ok(instances)
}

async fn lock(conn: &mut PgConnection, tables: &Tables) -> Result<(), sqlx::Error> {
    sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended('aftercommit ' || $1, 0))")
        .bind(&tables.versions)
        .persistent(false)
        .execute(conn)
        .await
        .map(drop)
}

/// `None` if the versions table does not exist.
async fn version(conn: &mut PgConnection, tables: &Tables) -> Result<Option<i32>, sqlx::Error> {
    if !exists(conn, &tables.versions).await? {
        return Ok(None);
    }
    read_version(conn, tables).await.map(Some)
}

pub(super) async fn read_version(conn: &mut PgConnection, tables: &Tables) -> Result<i32, sqlx::Error> {
    let sql = tables.fill("SELECT coalesce(max(version), 0) FROM {versions}");
    sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(conn).await?.try_get(0)
}

async fn exists(conn: &mut PgConnection, table: &str) -> Result<bool, sqlx::Error> {
    let sql = "SELECT to_regclass($1) IS NOT NULL";
    sqlx::query_scalar(sql).bind(table).persistent(false).fetch_one(conn).await
}
