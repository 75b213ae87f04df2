//! Migrations, tracked in their own table because `sqlx::migrate!` belongs to the application.

use aftercommit_inbox::{Fault, StoreError};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Connection, Row};

use super::installation::{FIND, INDEPENDENT, Installation};
use super::options::PgInboxOptions;
use super::outbox::index;
use super::{fault, grants};
use crate::migration::{
    Addition, Migration, RECORD_VERSIONS, SCRIPT_HEADER, additions, current, missing, missing_table,
};
use crate::names::{Tables, quoted};

const MIGRATIONS: &[Migration] = &[
    Migration { version: 1, name: "inbox", sql: include_str!("../../../migrations/postgres/0001_inbox.sql") },
    Migration {
        version: 2,
        name: "outbox",
        sql: include_str!("../../../migrations/postgres/0002_outbox.sql"),
    },
    Migration {
        version: 3,
        name: "sequences",
        sql: include_str!("../../../migrations/postgres/0003_sequences.sql"),
    },
];

const ADDITIONS: &[Addition] = additions!("postgres");

/// Migrations use one transaction and a transaction-level lock, so they are safe behind a transaction pooler and after
/// a crash.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '60s'; \
    SET LOCAL statement_timeout = '10min'; SET LOCAL idle_in_transaction_session_timeout = '60s'";

const VERSIONS: &str = "CREATE TABLE {versions} (version integer PRIMARY KEY CHECK (version > 0), \
    name text NOT NULL, applied_at timestamptz NOT NULL DEFAULT now())";

const IN_PUBLIC: &str =
    "SELECT FROM pg_tables WHERE schemaname = 'public' AND tablename = '{prefix}inbox_schema_versions'";

/// A table that each of [`MIGRATIONS`] creates.
const CREATED: [&str; MIGRATIONS.len()] = ["{messages}", "{events}", "{sequences}"];

/// The placeholders of all tables.
fn placeholders() -> impl Iterator<Item = &'static str> {
    let additions = ADDITIONS.iter().map(|addition| addition.table);
    ["{versions}", "{attempts}"].into_iter().chain(CREATED).chain(additions)
}

pub(super) fn all_tables(tables: &Tables) -> Vec<String> {
    placeholders().map(|table| tables.fill(table)).collect()
}

impl PgInboxOptions {
    /// Returns what [`migrate`](crate::PgInbox::migrate) creates, as a script for a tool such as `sqlx migrate` or Flyway.
    ///
    /// It skips what exists, so it also upgrades the tables of an earlier release.
    #[must_use]
    pub fn migration_sql(&self) -> String {
        let schema = self.schema.as_ref().map_or_else(
            || format!("(SELECT coalesce(existing, first) FROM ({FIND}) AS schemas (existing, first))"),
            |name| format!("'{}'", name.as_str()),
        );
        let versions = format!(
            "{VERSIONS};\nIF NOT EXISTS ({IN_PUBLIC}) THEN\n    COMMENT ON TABLE {{versions}} IS '{INDEPENDENT}';\nEND IF;\n"
        );
        let tables = Tables::new(None, &self.prefix);
        let steps = std::iter::once(("{versions}", versions.as_str()))
            .chain(CREATED.into_iter().zip(MIGRATIONS.iter().map(|step| step.sql)))
            .chain(ADDITIONS.iter().map(|addition| (addition.table, addition.sql)))
            .map(|(table, sql)| if_missing(table, sql));
        let steps =
            String::from_iter(steps) + RECORD_VERSIONS + &if_missing(&tables.unsequenced, index::CREATE);
        let steps = grants::around(&steps, &Vec::from_iter(placeholders()));
        let script =
            format!(include_str!("../../../migrations/postgres/script.sql"), schema = schema, steps = steps);
        SCRIPT_HEADER.to_owned() + &tables.fill(&script).replace("{independent}", INDEPENDENT)
    }
}

/// IF NOT EXISTS cannot skip an unnamed index, and would lock the table of a named one.
pub(super) fn if_missing(relation: &str, sql: &str) -> String {
    format!("IF to_regclass('{relation}') IS NULL THEN\n{sql}END IF;\n")
}

pub(super) async fn run(conn: &mut PgConnection, target: &Installation) -> Result<(), StoreError> {
    const CALL: &str = "migrating";
    let failed = |source| match fault::of_statement(&source) {
        // The usual advice to run migrate() does not apply here.
        Fault::Schema => {
            StoreError::new(Fault::Schema, "migration failed: the tables were modified externally")
                .with_source(source)
        }
        fault => fault::error(fault, CALL, source),
    };
    let mut transaction = conn.begin_with(BEGIN).await.map_err(failed)?;
    lock(&mut transaction, &target.tables).await.map_err(failed)?;
    let created = grants::missing(&mut transaction, &all_tables(&target.tables)).await.map_err(failed)?;
    let found =
        create_and_read_version(&mut transaction, &target.schema, &target.tables).await.map_err(failed)?;
    let steps = missing(MIGRATIONS, found)?;
    for step in steps {
        apply(&mut transaction, &target.tables, step).await.map_err(failed)?;
    }
    add_tables(&mut transaction, target).await.map_err(failed)?;
    index::add(&mut transaction, &target.tables).await.map_err(failed)?;
    grants::close(&mut transaction, &created).await.map_err(failed)?;
    transaction.commit().await.map_err(failed)?;
    for step in steps {
        tracing::info!(version = step.version, name = step.name, "migrated the inbox and outbox tables");
    }
    Ok(())
}

/// An application may call `migrate()` at every start with a role that cannot create tables. It must still start after an
/// upgrade, as long as it uses no feature that needs them.
async fn add_tables(conn: &mut PgConnection, target: &Installation) -> Result<(), sqlx::Error> {
    let pending = pending(conn, &target.tables).await?;
    if pending.is_empty() {
        return Ok(());
    }
    let may_create = sqlx::query_scalar("SELECT has_schema_privilege($1, 'CREATE')").bind(&target.schema);
    let may_create: bool = may_create.persistent(false).fetch_one(&mut *conn).await?;
    for addition in pending {
        if may_create {
            sqlx::raw_sql(AssertSqlSafe(target.tables.fill(addition.sql))).execute(&mut *conn).await?;
        } else {
            tracing::warn!(
                table = addition.name,
                "this role may not create a table that an optional feature needs; to use that, migrate as the schema's owner"
            );
        }
    }
    Ok(())
}

pub(super) async fn pending(conn: &mut PgConnection, tables: &Tables) -> Result<Vec<Addition>, sqlx::Error> {
    let mut pending = Vec::new();
    for addition in ADDITIONS {
        if !exists(conn, &tables.fill(addition.table)).await? {
            pending.push(*addition);
        }
    }
    Ok(pending)
}

async fn lock(conn: &mut PgConnection, tables: &Tables) -> Result<(), sqlx::Error> {
    sqlx::query("SELECT pg_advisory_xact_lock(hashtextextended('aftercommit ' || $1, 0))")
        .bind(&tables.versions)
        .persistent(false)
        .execute(conn)
        .await
        .map(drop)
}

/// Creates the schema and versions table if needed, and returns the version.
async fn create_and_read_version(
    conn: &mut PgConnection,
    schema: &str,
    tables: &Tables,
) -> Result<i32, sqlx::Error> {
    // CREATE … IF NOT EXISTS needs the CREATE privilege even when the schema exists.
    let found: Option<i32> = sqlx::query_scalar("SELECT 1 FROM pg_namespace WHERE nspname = $1")
        .bind(schema)
        .persistent(false)
        .fetch_optional(&mut *conn)
        .await?;
    if found.is_none() {
        let sql = format!("CREATE SCHEMA {}", quoted(schema));
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *conn).await?;
    }
    // Migrations are atomic, so an empty versions table has lost its rows.
    if version(conn, tables).await? == Some(0) && exists(conn, &tables.messages).await? {
        sqlx::raw_sql(AssertSqlSafe(tables.fill(RECORD_VERSIONS))).execute(&mut *conn).await?;
    }
    if let Some(version) = version(conn, tables).await? {
        return Ok(version);
    }
    sqlx::raw_sql(AssertSqlSafe(tables.fill(VERSIONS))).execute(&mut *conn).await?;
    if sqlx::raw_sql(AssertSqlSafe(tables.fill(IN_PUBLIC))).fetch_all(&mut *conn).await?.is_empty() {
        let sql = format!("COMMENT ON TABLE {} IS '{INDEPENDENT}'", tables.versions);
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(conn).await?;
    }
    Ok(0)
}

async fn apply(conn: &mut PgConnection, tables: &Tables, step: &Migration) -> Result<(), sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(tables.fill(step.sql))).execute(&mut *conn).await?;
    sqlx::query(AssertSqlSafe(tables.fill("INSERT INTO {versions} (version, name) VALUES ($1, $2)")))
        .bind(step.version)
        .bind(step.name)
        .persistent(false)
        .execute(conn)
        .await
        .map(drop)
}

/// Rejects missing tables and other schema versions.
pub(super) async fn check(conn: &mut PgConnection, tables: &Tables, used: &[&str]) -> Result<(), StoreError> {
    let failed = |source| fault::error(fault::of_statement(&source), "checking the tables", source);
    let found = version(conn, tables).await.map_err(failed)?;
    current(MIGRATIONS, found.ok_or_else(|| missing_table(&tables.versions))?)?;
    let mut needed = vec![&*tables.messages, &tables.attempts, &tables.events, &tables.sequences];
    for table in used {
        if !needed.contains(table) {
            needed.push(table);
        }
    }
    for table in needed {
        if !exists(conn, table).await.map_err(failed)? {
            return Err(missing_table(table));
        }
    }
    Ok(())
}

/// `None` if the versions table does not exist.
async fn version(conn: &mut PgConnection, tables: &Tables) -> Result<Option<i32>, sqlx::Error> {
    if !exists(conn, &tables.versions).await? {
        return Ok(None);
    }
    let sql = tables.fill("SELECT coalesce(max(version), 0) FROM {versions}");
    sqlx::query(AssertSqlSafe(sql)).persistent(false).fetch_one(conn).await?.try_get(0).map(Some)
}

async fn exists(conn: &mut PgConnection, table: &str) -> Result<bool, sqlx::Error> {
    let sql = "SELECT to_regclass($1) IS NOT NULL";
    sqlx::query_scalar(sql).bind(table).persistent(false).fetch_one(conn).await
}
