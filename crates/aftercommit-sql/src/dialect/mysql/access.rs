//! Checks the tables' version, their existence and a [role](crate::roles)'s privileges on them.
//!
//! The server checks privileges when it prepares a statement, including those of roles, which the information schema omits. It tells
//! only a user who has a privilege on a table whether that exists.

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::admin::Role;

use super::fault;
use super::inbox::MySqlInbox;
use super::migrate::{FOUND_VERSION, MIGRATION, comments, version};
use super::session::MySqlSession;
use super::statements::ROLLBACK;
use super::syntax::text;
use crate::executor::Executor as _;
use crate::migration::{missing_table, require_current};
use crate::names::{Tables, backquoted};
use crate::roles::{missing_privileges, privilege_list, privileges, refuse_missing};

const CALL: &str = "checking the tables";

/// The result of preparing a role's statements on one table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Granted,
    Denied,
    Missing,
}

/// Takes one request if the user has every privilege and can see every table.
pub(super) async fn check(inbox: &MySqlInbox, role: Role) -> Result<(), StoreError> {
    let schema = inbox.schema().await?;
    let mut session = inbox.open_in_turn().await?;
    let (used, unused): (Vec<&str>, Vec<&str>) =
        MIGRATION.tables().partition(|table| !privileges(role, table).is_empty());
    let mut script = format!("{}; {FOUND_VERSION}", prepare(&inbox.0.tables, &used, role));
    if !unused.is_empty() {
        script += &format!("; {}", comments(&inbox.0, unused.iter().copied()));
    }
    match session.try_script(&script).await {
        Ok(rows) => {
            require_current(version(&rows))?;
            let sees_all = rows.len() == 1 + unused.len();
            if sees_all {
                return Ok(());
            }
            let missing = select(inbox, &mut session, &unused, role, Access::Missing).await?;
            refuse_missing(&names(&inbox.0.tables, &missing), &inbox.0.tables.versions)
        }
        Err(source) if fault::is_denied(&source) || fault::is_missing(&source) => {
            explain(inbox, &mut session, &schema, role).await?;
            Err(fault::error(CALL, source))
        }
        Err(source) => Err(fault::error(CALL, source)),
    }
}

/// Fails as [`check`] does if the user may not read the versions table.
pub(super) async fn require_versions(inbox: &MySqlInbox, role: Role) -> Result<(), StoreError> {
    let versions = access(inbox, &mut inbox.open_in_turn().await?, "{versions}", role).await?;
    if versions == Access::Denied { check(inbox, role).await } else { Ok(()) }
}

/// The server stops at the first error, so this asks about each table, and fails with all that is lacking.
async fn explain(
    inbox: &MySqlInbox,
    session: &mut MySqlSession,
    schema: &str,
    role: Role,
) -> Result<(), StoreError> {
    let tables = &inbox.0.tables;
    let all: Vec<&str> = MIGRATION.tables().collect();
    match access(inbox, session, "{versions}", role).await? {
        Access::Missing => return Err(missing_table(&tables.versions)),
        // Without the version, it is unknown which tables should exist.
        Access::Denied => {}
        Access::Granted => {
            require_current(version(&session.read(CALL, FOUND_VERSION).await?))?;
            let missing = select(inbox, session, &all, role, Access::Missing).await?;
            refuse_missing(&names(tables, &missing), &tables.versions)?;
        }
    }
    let mut denied = select(inbox, session, &all, role, Access::Denied).await?;
    denied.retain(|table| !privileges(role, table).is_empty());
    let place = match denied[..] {
        [] => return Ok(()),
        [table] => Tables::quoted_by(backquoted, Some(schema), &inbox.0.options.prefix).fill(table),
        _ => format!("{}.*", backquoted(schema)),
    };
    let needed: Vec<&str> = denied.iter().flat_map(|table| privileges(role, table)).copied().collect();
    let account = session.read(CALL, "SELECT current_user()").await?;
    let (user, host) = account.first().and_then(|row| row.text(0)?.rsplit_once('@')).unwrap_or_default();
    let grant =
        format!("GRANT {} ON {place} TO {}@{}", privilege_list(&needed), backquoted(user), backquoted(host));
    Err(missing_privileges(role, &grant))
}

/// Returns those of the tables to which the user has this access.
async fn select(
    inbox: &MySqlInbox,
    session: &mut MySqlSession,
    tables: &[&'static str],
    role: Role,
    wanted: Access,
) -> Result<Vec<&'static str>, StoreError> {
    let mut selected = Vec::new();
    for table in tables {
        if access(inbox, session, table, role).await? == wanted {
            selected.push(*table);
        }
    }
    Ok(selected)
}

async fn access(
    inbox: &MySqlInbox,
    session: &mut MySqlSession,
    table: &str,
    role: Role,
) -> Result<Access, StoreError> {
    match session.try_script(&prepare(&inbox.0.tables, &[table], role)).await {
        Ok(_) => Ok(Access::Granted),
        Err(source) if fault::is_denied(&source) => Ok(Access::Denied),
        Err(source) if fault::is_missing(&source) => Ok(Access::Missing),
        Err(source) => Err(fault::error(CALL, source)),
    }
}

/// A script that prepares a SELECT on each table, and a statement for each further privilege of the role.
fn prepare(names: &Tables, tables: &[&str], role: Role) -> String {
    // The script's transaction may be read-only, and could then not prepare a write.
    let mut script = format!("{ROLLBACK}; ");
    for table in tables {
        let writes = privileges(role, table).iter().copied().filter(|privilege| *privilege != "SELECT");
        for privilege in std::iter::once("SELECT").chain(writes) {
            let statement = text(&names.fill(&statement(table, privilege)));
            script += &format!(
                "SET @aftercommit = CONVERT({statement} USING utf8mb4); PREPARE aftercommit FROM @aftercommit; "
            );
        }
    }
    script + "DEALLOCATE PREPARE aftercommit"
}

/// A statement that needs the privilege.
fn statement(table: &str, privilege: &str) -> String {
    let column = match table {
        "{events}" | "{scheduled}" => "event_id",
        "{audit}" => "note",
        "{relays}" => "instance",
        "{recurring}" => "name",
        _ => "consumer_name",
    };
    match privilege {
        "INSERT" => format!("INSERT INTO {table} ({column}) VALUES ('')"),
        "UPDATE" => format!("UPDATE {table} SET {column} = '' WHERE false"),
        "DELETE" => format!("DELETE FROM {table} WHERE false"),
        _ => format!("SELECT * FROM {table} WHERE false"),
    }
}

fn names(names: &Tables, tables: &[&str]) -> Vec<String> {
    tables.iter().map(|table| names.fill(table)).collect()
}
