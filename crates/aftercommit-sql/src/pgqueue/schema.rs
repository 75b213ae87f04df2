//! Finds, creates and checks the broker's tables.

use aftercommit_core::{ConfigError, Fault, Finding, StoreError};
use scopeguard::ScopeGuard;
use sqlx::{AssertSqlSafe, FromRow};

use super::client::{Client, text};
use super::error::{self, unless_unmigrated};
use crate::PgInbox;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::installation::first_named;
use crate::dialect::postgres::migrate::if_missing;
use crate::dialect::postgres::store::closed_on_drop;
use crate::dialect::postgres::{access, check, grants};
use crate::names::Name;

const VERSION: i32 = 1;

macro_rules! tables {
    ($($name:literal),+) => {
        [$((concat!("aftercommit_queue_", $name), include_str!(concat!("../../migrations/postgres/queue/", $name, ".sql")))),+]
    };
}

/// Each name, and the SQL that creates the table. A released one is never edited.
const TABLES: [(&str, &str); 6] =
    tables!("broker", "queues", "exchanges", "routes", "messages", "publishers");

/// The condition that `0004/queue.sql` has run. Earlier releases can use the tables all the same, so it does not change the version.
const HAS_OWNERS: &str = "EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('aftercommit_queue_queues') AND attname = 'owner')";

/// The schema of the search path that has the tables, or else its first.
const FIND: &str = "(SELECT coalesce((SELECT nspname FROM pg_namespace WHERE oid = \
    (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('aftercommit_queue_broker'))), current_schema())::text)";

/// Returns what [`PgQueue::migrate`](super::PgQueue::migrate) creates, as a script for a tool such as `sqlx migrate` or Flyway. It skips
/// what exists. Without a `schema`, it uses the search path.
///
/// # Errors
/// [`ConfigError`] unless the schema is an ASCII identifier of at most 63 bytes.
pub fn migration_sql(schema: Option<&str>) -> Result<String, ConfigError> {
    let schema = schema.map(Name::schema).transpose()?;
    let script = script(&schema.map_or_else(|| FIND.to_owned(), |name| text(name.as_str())));
    Ok(format!(
        "-- Creates the missing broker tables of aftercommit {}.\n{script}",
        env!("CARGO_PKG_VERSION")
    ))
}

/// `schema` is an expression.
fn script(schema: &str) -> String {
    let tables = String::from_iter(TABLES.map(|(table, sql)| if_missing(table, sql)));
    let steps = format!(
        "{tables}IF NOT {HAS_OWNERS} THEN\n{}END IF;\n\
         INSERT INTO aftercommit_queue_broker (version) VALUES ({VERSION}) ON CONFLICT DO NOTHING;\n",
        include_str!("../../migrations/postgres/0004/queue.sql")
    );
    let steps = grants::around(&steps, &TABLES.map(|(table, _)| table));
    format!(include_str!("../../migrations/postgres/script.sql"), schema = schema, steps = steps)
        .replace("{versions}", "aftercommit_queue_broker")
}

pub(super) async fn locate(connections: &PgInbox) -> Result<String, StoreError> {
    let mut conn = closed_on_drop(connections.acquire().await?);
    let query = sqlx::raw_sql(AssertSqlSafe(format!("SELECT {FIND}, current_setting('search_path')")));
    let row = with_timeout(connections.options().response_timeout(), query.fetch_one(&mut **conn)).await;
    let (found, path): (Option<String>, String) = row
        .and_then(|row| FromRow::from_row(&row))
        .map_err(|source| error::of_statement("looking up the schema", source))?;
    drop(ScopeGuard::into_inner(conn));
    Ok(found.unwrap_or_else(|| first_named(&path)))
}

pub(super) async fn migrate(client: &Client) -> Result<(), StoreError> {
    client.write::<()>("creating the broker's tables", &script(&text(&client.schema))).await.map(drop)
}

/// What the broker's one row records.
pub(super) struct State {
    /// It survives a failover, and a dump and restore.
    pub(super) id: String,
    pub(super) is_closed: bool,
    /// Whether the tables have what this release's sources need.
    pub(super) is_current: bool,
}

/// Returns `None` if the broker is not migrated.
pub(super) async fn state(client: &Client) -> Result<Option<State>, StoreError> {
    let sql = format!(
        "SELECT version, id::text, closed_at IS NOT NULL, {HAS_OWNERS} FROM aftercommit_queue_broker"
    );
    let mut rows: Vec<(i32, String, bool, bool)> =
        unless_unmigrated(client.read("reading the broker's state", &sql).await)?;
    match rows.pop() {
        Some((version, ..)) if version > VERSION => Err(StoreError::new(
            Fault::Schema,
            format!(
                "the broker's tables are at version {version}, but this program supports {VERSION}; run a newer program"
            ),
        )),
        row => Ok(row.map(|(_, id, is_closed, is_current)| State { id, is_closed, is_current })),
    }
}

/// The statement that provides what the role lacks on the tables. `None` if it lacks nothing, or if that cannot be read.
pub(super) async fn missing_grant(client: &Client) -> Option<String> {
    let reading = client.with_connection("reading the privileges", |conn, client| {
        Box::pin(async move {
            access::grant_for_broker(conn, &client.schema, &TABLES.map(|(table, _)| table)).await
        })
    });
    reading.await.ok()?
}

/// The tables must exist.
pub(super) async fn findings(client: &Client) -> Result<Vec<Finding>, StoreError> {
    let checking = client.with_connection("checking the broker's database", |conn, client| {
        let options = client.connections.server.options();
        Box::pin(async move {
            check::of_broker(conn, options, &client.schema, &TABLES.map(|(table, _)| table)).await
        })
    });
    let mut findings = checking.await?;
    for finding in findings.iter_mut().filter(|it| it.place.ends_with(" = off")) {
        let name = finding.place.trim_end_matches(" = off");
        let fix = format!(
            "{}, or accept the risk with allow_unsafe_setting={name} in the broker's URL",
            finding.fix()
        );
        finding.set_fix(fix);
    }
    Ok(findings)
}
