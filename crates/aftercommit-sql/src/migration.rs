//! What the dialects' migrations share.
//!
//! One migration reaches the current schema from any earlier one, or from none. It creates the tables that are missing as they were
//! released, and then alters them, so a new schema and a migrated one are equal. A released file is never edited.

use aftercommit_core::driver::inert;
use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::control::Instance;

use crate::executor::Dialect;

/// The schema version that this release reads and writes.
pub(crate) const VERSION: i32 = 4;

/// The first version whose consumers and relays may have recorded heartbeats.
pub(crate) const HEARTBEATS_SINCE: i32 = 3;

/// The released SQL that creates a table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Creation {
    /// Every database of this version or a later one has had the table.
    pub(crate) version: i32,
    /// The table's placeholder; see [`Tables::fill`](crate::names::Tables::fill).
    pub(crate) table: &'static str,
    pub(crate) sql: &'static str,
}

/// The SQL that brings a table and its rows from schema 3 to schema 4.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Alteration {
    /// The table's placeholder.
    pub(crate) table: &'static str,
    /// A column that it adds, and that therefore shows whether it has run.
    pub(crate) column: &'static str,
    pub(crate) sql: &'static str,
}

/// A dialect's SQL.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Migration {
    pub(crate) creations: &'static [Creation],
    pub(crate) alterations: &'static [Alteration],
}

/// The [`Migration`] of a dialect. Each entry of `alter` is an [`Alteration`]: its table, its file in `0004`, and its column.
macro_rules! migration {
    ($dialect:literal) => {
        $crate::migration::migration!($dialect:
            create [
                1 "messages" "0001_inbox", 2 "events" "0002_outbox", 3 "sequences" "0003_sequences",
                4 "leases" "additive/inbox_leases", 4 "retention" "additive/inbox_retention",
                4 "archive" "additive/inbox_archive", 4 "failures" "additive/inbox_failures",
                4 "failure_keys" "additive/inbox_failure_keys", 4 "aggregates" "additive/inbox_aggregates",
                4 "sources" "additive/inbox_sources", 4 "pauses" "additive/inbox_pauses",
                4 "instances" "additive/inbox_instances", 4 "scheduled" "additive/outbox_scheduled",
                4 "activity" "additive/inbox_activity", 4 "audit" "additive/inbox_audit",
                4 "routes" "additive/outbox_routes", 4 "successes" "additive/inbox_successes",
                4 "mirror" "additive/inbox_mirror", 4 "losses" "additive/inbox_losses",
                4 "relays" "additive/outbox_relays", 4 "discards" "additive/inbox_discards",
                4 "deployments" "additive/inbox_deployments", 4 "rebuilds" "additive/inbox_rebuilds",
                4 "recurring" "0004/outbox_recurring"
            ]
            alter [
                "failures" "inbox_failures" "awaits",
                "losses" "inbox_losses" "kind",
                "instances" "inbox_instances" "conditions",
                "leases" "inbox_leases" "has_bare_key",
                "archive" "inbox_archive" "event_type",
                "messages" "inbox_messages" "event_type",
            ])
    };
    ($dialect:literal:
        create [$($version:literal $created:literal $file:literal),+]
        alter [$($altered:literal $alteration:literal $column:literal,)+]
    ) => {
        $crate::migration::Migration {
            creations: &[$($crate::migration::Creation {
                version: $version,
                table: concat!("{", $created, "}"),
                sql: include_str!(concat!("../../../migrations/", $dialect, "/", $file, ".sql")),
            }),+],
            alterations: &[$($crate::migration::Alteration {
                table: concat!("{", $altered, "}"),
                column: $column,
                sql: include_str!(concat!("../../../migrations/", $dialect, "/0004/", $alteration, ".sql")),
            }),+],
        }
    };
}
pub(crate) use migration;

impl Migration {
    /// The placeholders of all tables.
    pub(crate) fn tables(self) -> impl Iterator<Item = &'static str> {
        let created = self.creations.iter().map(|creation| creation.table);
        ["{versions}", "{attempts}"].into_iter().chain(created)
    }

    /// The tables that a database at version `found` may lack. One that it has lost is not replaced by an empty one.
    pub(crate) fn creations_after(self, found: i32) -> impl Iterator<Item = &'static Creation> {
        self.creations.iter().filter(move |creation| creation.version > found)
    }
}

/// Fails if a table that the migration relies on or alters belongs to the application. `{select}` begins a query whose rows are unused.
pub(crate) const OWN_TABLES: &str = include_str!("../migrations/0004/own_tables.sql");

/// The last statements of the migration.
pub(crate) const RECORD_VERSIONS: &str = concat!(
    include_str!("../migrations/record_versions.sql"),
    include_str!("../migrations/0004/record_version.sql")
);

/// The first line of a script for another migration tool.
pub(crate) const SCRIPT_HEADER: &str = concat!(
    "-- Creates or upgrades the inbox and outbox tables of aftercommit ",
    env!("CARGO_PKG_VERSION"),
    ".\n"
);

/// The error of a script while [`is_in_use`] holds. MySQL shows it as a column's name, so it has at most 64 characters.
pub(crate) const STOP_FIRST: &str = "stop all consumers and relays of aftercommit, then run it again";

/// The tables of heartbeats, each with a query for the processes that are running.
pub(crate) fn heartbeats(dialect: &Dialect) -> [(&'static str, String); 2] {
    // The upper bound keeps a clock that was set back from delaying the migration.
    let is_recent = format!(
        "seen_at BETWEEN {} AND {}",
        dialect.clock.ago(Instance::UNRESPONSIVE_AFTER),
        dialect.clock.after(Instance::UNRESPONSIVE_AFTER)
    );
    [
        ("{instances}", format!("SELECT instance FROM {{instances}} WHERE {is_recent}")),
        ("{relays}", format!("SELECT instance FROM {{relays}} WHERE has_stopped = false AND {is_recent}")),
    ]
}

/// The condition that a consumer or a relay is running on an earlier schema.
pub(crate) fn is_in_use(dialect: &Dialect) -> String {
    let [(_, consumers), (_, relays)] = heartbeats(dialect);
    format!(
        "(SELECT max(version) FROM {{versions}}) = {HEARTBEATS_SINCE}\n    AND (EXISTS ({consumers})\n    OR EXISTS ({relays}))"
    )
}

/// Fails if the [`heartbeats`] have returned any instance.
pub(crate) fn refuse_running(found: i32, instances: &[String]) -> Result<(), StoreError> {
    const MAX_LISTED: usize = 5;
    let mut processes: Vec<&str> = instances.iter().map(|id| Instance::process_of(id)).collect();
    processes.sort_unstable();
    processes.dedup();
    if processes.is_empty() {
        return Ok(());
    }
    let mut listed = processes[..processes.len().min(MAX_LISTED)].join(", ");
    if processes.len() > MAX_LISTED {
        listed += &format!(" and {} more", processes.len() - MAX_LISTED);
    }
    let what = format!(
        "the inbox and outbox tables cannot be upgraded from version {found} to {VERSION} while consumers or relays of an earlier \
         release are running (processes: {}); stop all of them and try again; one that was killed counts as running for {} s, and producers \
         can keep running",
        inert(&listed),
        Instance::UNRESPONSIVE_AFTER.as_secs()
    );
    Err(StoreError::new(Fault::Refused, what))
}

/// Adds IF NOT EXISTS wherever the SQL creates a table or a named index.
#[cfg(any(feature = "sqlx-mysql", feature = "sqlx-sqlite"))]
pub(crate) fn if_not_exists(sql: &str) -> String {
    sql.replace("CREATE TABLE {", "CREATE TABLE IF NOT EXISTS {")
        .replace("CREATE INDEX \"", "CREATE INDEX IF NOT EXISTS \"")
}

/// Whether the migration has to run at version `found`, which is 0 for a new database. Fails for a later version than this release's.
pub(crate) fn is_pending(found: i32) -> Result<bool, StoreError> {
    if found > VERSION {
        let what = format!(
            "the inbox and outbox tables are at version {found}, but this program supports {VERSION}; run a newer program"
        );
        return Err(StoreError::new(Fault::Schema, what));
    }
    Ok(found < VERSION)
}

/// Fails unless `found` is this release's version.
pub(crate) fn require_current(found: i32) -> Result<(), StoreError> {
    if is_pending(found)? {
        let what = format!(
            "the inbox and outbox tables are at version {found}, but this program needs {VERSION}; run migrate()"
        );
        return Err(StoreError::new(Fault::Schema, what));
    }
    Ok(())
}

pub(crate) fn log_migrated(found: i32) {
    tracing::info!(from = found, version = VERSION, "migrated the inbox and outbox tables");
}

pub(crate) fn missing_table(table: &str) -> StoreError {
    let what = format!(
        "table {table} does not exist; run migrate(), or set the schema and prefix that were migrated"
    );
    StoreError::new(Fault::Schema, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_schema_is_migrated() {
        for found in 0..VERSION {
            assert!(is_pending(found).unwrap());
            assert_eq!(require_current(found).unwrap_err().fault(), Fault::Schema);
        }
        assert!(!is_pending(VERSION).unwrap());
        require_current(VERSION).unwrap();
    }

    #[test]
    fn newer_schema_is_refused() {
        assert_eq!(is_pending(VERSION + 1).unwrap_err().fault(), Fault::Schema);
        assert_eq!(require_current(VERSION + 1).unwrap_err().fault(), Fault::Schema);
    }

    #[test]
    fn refusal_names_each_running_process_once() {
        refuse_running(3, &[]).unwrap();
        let mut instances = vec!["web:1:a".to_owned(), "web:1:b".to_owned()];
        let error = refuse_running(3, &instances).unwrap_err().to_string();
        assert!(error.contains("running (processes: web:1);"), "{error}");
        instances.extend((2..=7).map(|pid| format!("web:{pid}:a")));
        let error = refuse_running(3, &instances).unwrap_err().to_string();
        assert!(error.contains("web:5 and 2 more);"), "{error}");
    }
}
