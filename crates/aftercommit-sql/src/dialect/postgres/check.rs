//! A worker's startup check, and the server's durability settings.

use aftercommit_core::{Fault, Finding, StoreError};
use aftercommit_inbox::driver::admin::Role;
use aftercommit_inbox::driver::control::facts::Side;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{Connection, Row};

use super::installation::Installation;
use super::options::PgInboxOptions;
use super::outbox::index;
use super::{access, fault, grants, migrate};
use crate::durability::Unsafe;
use crate::names::Tables;

const MIN_VERSION: i32 = 130_000;

pub(super) const UNSAFE_NAMES: [&str; 4] =
    ["fsync", "full_page_writes", "synchronous_commit", "unlogged_tables"];

/// The tables whose rows a server crash must not lose.
const DURABLE_TABLES: [&str; 10] = [
    "{messages}",
    "{attempts}",
    "{sequences}",
    "{events}",
    "{scheduled}",
    "{leases}",
    "{failures}",
    "{failure_keys}",
    "{retention}",
    "{archive}",
];

/// Reads the effective settings, including overrides for the role, database and connection.
///
/// Neon commits to its storage as to a synchronous standby with a fixed name, and Aurora has a function and an extension of its own.
/// Neither recovers from the server's own files.
const SETTINGS: &str = "SELECT current_setting('server_version_num')::int AS version, \
    pg_is_in_recovery() AS standby, \
    current_setting('transaction_read_only') AS read_only, \
    current_setting('server_encoding') AS encoding, \
    current_setting('fsync') AS fsync, \
    current_setting('full_page_writes') AS full_page_writes, \
    current_setting('synchronous_commit') AS synchronous_commit, \
    current_setting('synchronous_standby_names') <> '' AS has_standbys, \
    quote_ident(session_user) AS login, \
    (current_setting('synchronous_standby_names') = 'walproposer' \
        AND current_setting('synchronous_commit') IN ('on', 'remote_apply')) \
    OR to_regprocedure('aurora_version()') IS NOT NULL \
    OR EXISTS (SELECT FROM pg_settings WHERE name = 'rds.extensions' AND setting LIKE '%aurora_stat_utils%') AS has_remote_storage";

/// Runs in one transaction, so that a pooler keeps all checks on one server connection.
pub(super) async fn run(
    conn: &mut PgConnection,
    options: &PgInboxOptions,
    installed: &Installation,
    side: Side,
) -> Result<(), StoreError> {
    const CALL: &str = "checking the settings";
    let failed = |source| fault::error(fault::of_statement(&source), CALL, source);
    let mut conn = conn.begin().await.map_err(failed)?;
    let row = sqlx::query(SETTINGS).persistent(false).fetch_one(&mut *conn).await.map_err(failed)?;
    let settings = Settings::read(&row).map_err(failed)?;
    settings.can_write()?;
    let tables = access::check(&mut conn, installed, Role::Worker).await?;
    if side == Side::Outbox {
        index::check(&mut conn, &installed.tables).await?;
    }
    conn.rollback().await.map_err(failed)?;
    options.accepted.check(settings.unsafe_settings().chain(unlogged_tables(&tables)))
}

/// The settings and tables that can lose commits, whether or not the tables exist.
pub(super) async fn durability(
    conn: &mut PgConnection,
    options: &PgInboxOptions,
    installed: &Installation,
) -> Result<Vec<Finding>, sqlx::Error> {
    let mut conn = conn.begin().await?;
    let settings = Settings::read(&sqlx::query(SETTINGS).persistent(false).fetch_one(&mut *conn).await?)?;
    let tables = access::read(&mut conn, installed).await?;
    conn.rollback().await?;
    Ok(options.accepted.findings(settings.unsafe_settings().chain(unlogged_tables(&tables))))
}

/// The settings, missing privileges and open grants that threaten the broker's tables.
#[cfg(feature = "pgqueue")]
pub(crate) async fn of_broker(
    conn: &mut PgConnection,
    options: &PgInboxOptions,
    schema: &str,
    names: &[&'static str],
) -> Result<Vec<Finding>, sqlx::Error> {
    let place = "the broker's tables";
    let mut conn = conn.begin().await?;
    let settings = Settings::read(&sqlx::query(SETTINGS).persistent(false).fetch_one(&mut *conn).await?)?;
    let tables = access::read_of_broker(&mut conn, schema, names).await?;
    // The broker raises that setting in each of its transactions.
    let of_server = settings.unsafe_settings().filter(|(name, _)| *name != "synchronous_commit");
    let mut findings = options.accepted.findings(of_server.chain(tables.iter().filter_map(unlogged)));
    if let Some(error) = settings.can_write().err().filter(|error| !error.is_retryable()) {
        findings.push(Finding::refuse(place, error.to_string(), "use another database as the broker"));
    }
    if let Some(grant) = access::grant(&tables, Role::Worker) {
        findings.push(Finding::refuse(place, "the role lacks required privileges", format!("run {grant}")));
    }
    let qualified: Vec<String> = tables.into_iter().map(|table| table.name).collect();
    findings.extend(grants::finding(&mut conn, place, &qualified).await?);
    conn.rollback().await?;
    Ok(findings)
}

/// Grants that expose the tables. It needs a transaction for the same reason as [`run`].
pub(super) async fn open_grants(
    conn: &mut PgConnection,
    tables: &Tables,
) -> Result<Option<Finding>, sqlx::Error> {
    let mut conn = conn.begin().await?;
    let found =
        grants::finding(&mut conn, "the inbox and outbox tables", &migrate::all_tables(tables)).await?;
    conn.rollback().await?;
    Ok(found)
}

/// Returns the connection's role, or `None` if it was left inside a transaction. The two timestamps are equal only in the
/// implicit transaction of a simple query.
pub(super) async fn role_if_idle(conn: &mut PgConnection) -> Result<Option<String>, sqlx::Error> {
    let sql = "SELECT CASE WHEN now() = statement_timestamp() THEN current_setting('role') END";
    sqlx::raw_sql(sql).fetch_one(conn).await?.try_get(0)
}

struct Settings {
    version: i32,
    standby: bool,
    read_only: String,
    encoding: String,
    fsync: String,
    full_page_writes: String,
    synchronous_commit: String,
    has_standbys: bool,
    /// The role whose defaults apply, quoted.
    login: String,
    has_remote_storage: bool,
}

impl Settings {
    fn read(row: &PgRow) -> Result<Self, sqlx::Error> {
        Ok(Self {
            version: row.try_get("version")?,
            standby: row.try_get("standby")?,
            read_only: row.try_get("read_only")?,
            encoding: row.try_get("encoding")?,
            fsync: row.try_get("fsync")?,
            full_page_writes: row.try_get("full_page_writes")?,
            synchronous_commit: row.try_get("synchronous_commit")?,
            has_standbys: row.try_get("has_standbys")?,
            login: row.try_get("login")?,
            has_remote_storage: row.try_get("has_remote_storage")?,
        })
    }

    fn can_write(&self) -> Result<(), StoreError> {
        let (fault, what) = if self.version < MIN_VERSION {
            let what =
                format!("PostgreSQL {} is too old; version 13 or later is required", self.version / 10_000);
            (Fault::Schema, what)
        } else if self.standby {
            let what =
                "the server is a standby in recovery; connect to the primary, or wait for its promotion";
            (Fault::Unavailable, what.to_owned())
        } else if self.read_only != "off" {
            let what = "transactions are read-only; set default_transaction_read_only = off for the role, \
                the database or the server";
            (Fault::Unavailable, what.to_owned())
        } else if self.encoding != "UTF8" {
            let what = format!(
                "the database's encoding is {}, which cannot store every message id; use a UTF8 database",
                self.encoding
            );
            (Fault::Schema, what)
        } else {
            return Ok(());
        };
        Err(StoreError::new(fault, what))
    }

    fn unsafe_settings(&self) -> impl Iterator<Item = Unsafe> {
        let of_files = |name: &'static str, value: &str, what: &str| {
            let fix = format!("set {name} = on in postgresql.conf or the hosted service's parameters");
            (value == "off" && !self.has_remote_storage)
                .then(|| (name, Finding::refuse(format!("{name} = off"), what, fix)))
        };
        let fsync = of_files("fsync", &self.fsync, "a machine crash can lose committed rows");
        let pages = of_files(
            "full_page_writes",
            &self.full_page_writes,
            "a machine crash can corrupt committed rows",
        );
        [fsync, pages, self.unsynced_commits()].into_iter().flatten()
    }

    /// Every role may change this for itself, also on a hosted service.
    fn unsynced_commits(&self) -> Option<Unsafe> {
        let (setting, what) = match (self.synchronous_commit.as_str(), self.has_standbys) {
            ("off", _) => ("synchronous_commit = off", "a server crash can lose recent commits"),
            ("local", true) => {
                ("synchronous_commit = local with synchronous standbys", "a failover can lose recent commits")
            }
            _ => return None,
        };
        let fix = format!(
            "run ALTER ROLE {} SET synchronous_commit = on, and remove any other value from the connection's options",
            self.login
        );
        Some(("synchronous_commit", Finding::refuse(setting, what, fix)))
    }
}

/// Describes the inbox and outbox tables whose loss in a server crash would matter.
fn unlogged_tables(tables: &[access::Table]) -> impl Iterator<Item = Unsafe> {
    tables.iter().filter(|table| DURABLE_TABLES.contains(&table.placeholder)).filter_map(unlogged)
}

fn unlogged(table: &access::Table) -> Option<Unsafe> {
    let name = &table.name;
    let fix = format!("run ALTER TABLE {name} SET LOGGED");
    let finding = Finding::refuse(format!("{name} is unlogged"), "a server crash empties it", fix);
    table.is_unlogged.then_some(("unlogged_tables", finding))
}
