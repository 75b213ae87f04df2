//! The privileges of each role, and the errors of a startup check that finds a table or a privilege missing.
//!
//! | Role | Privileges |
//! |---|---|
//! | Producer | INSERT on `outbox_events`. To schedule, also SELECT on it, and SELECT, INSERT and DELETE on `outbox_scheduled`; on MySQL also UPDATE |
//! | Worker | SELECT, INSERT, UPDATE and DELETE on every table except `inbox_audit` and `inbox_discards` |
//! | Operator | The same on every table |
//! | Reader | SELECT on every table |
//!
//! Only a migration writes `inbox_schema_versions`. A producer has no startup check.

use aftercommit_core::{Fault, StoreError};
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
use aftercommit_inbox::driver::admin::Role;

#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) const READ_WRITE: &[&str] = &["SELECT", "INSERT", "UPDATE", "DELETE"];

/// The privileges that a role needs on one of the [tables](crate::migration::Migration::tables), given by its placeholder.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) fn privileges(role: Role, table: &str) -> &'static [&'static str] {
    match (role, table) {
        (Role::Worker, "{audit}" | "{discards}") => &[],
        (Role::Reader, _) | (_, "{versions}") => &["SELECT"],
        _ => READ_WRITE,
    }
}

/// Lists each of these privileges once, as a GRANT does.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) fn privilege_list(privileges: &[&str]) -> String {
    let listed: Vec<&str> = READ_WRITE.iter().copied().filter(|name| privileges.contains(name)).collect();
    listed.join(", ")
}

/// The text ends with the statement, so that it can be copied.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-mysql"))]
pub(crate) fn missing_privileges(role: Role, grant: &str) -> StoreError {
    let what = format!(
        "this database role lacks privileges that every {} needs on the inbox and outbox tables; as their owner, run {grant}",
        role.as_str()
    );
    StoreError::new(Fault::Schema, what)
}

/// Fails if any table of the current version is `missing`. A migration does not replace one, because an empty inbox would let every
/// duplicate through.
pub(crate) fn refuse_missing(missing: &[String], versions: &str) -> Result<(), StoreError> {
    let (what, pronoun) = match missing {
        [] => return Ok(()),
        [table] => (format!("table {table} is missing"), "it"),
        tables => (format!("tables {} are missing", tables.join(", ")), "them"),
    };
    let what = format!(
        "{what}; restore {pronoun} from a backup, or, to create {pronoun} empty, delete the rows of {versions} and run migrate()"
    );
    Err(StoreError::new(Fault::Schema, what))
}
