//! Checks the tables' version, their existence and a [role](crate::roles)'s privileges on them.

use aftercommit_core::{Fault, StoreError};
use aftercommit_inbox::driver::admin::Role;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;

use super::fault;
use super::installation::Installation;
use super::migrate::{MIGRATION, read_version};
use super::syntax::DIALECT;
use crate::executor::{Row, list};
use crate::migration::{missing_table, require_current};
use crate::names::{prefixed_name, quoted};
use crate::roles::{READ_WRITE, missing_privileges, privilege_list, privileges, refuse_missing};

const CALL: &str = "checking the tables";

/// An expression for whether row-level security may hide rows of table `c` from this `pg_policy.polcmd`. Only a policy with the
/// constant `true` is known to allow every row.
fn may_hide_rows_from(command: char) -> String {
    format!(
        "CASE WHEN row_security_active(c.oid) THEN NOT (SELECT \
         coalesce(bool_or(polpermissive AND is_true) AND bool_and(polpermissive OR is_true), false) \
         FROM (SELECT polpermissive, coalesce(pg_get_expr(polqual, polrelid) = 'true', false) AS is_true FROM pg_policy \
         WHERE polrelid = c.oid AND polcmd IN ('{command}', '*') AND EXISTS (SELECT FROM unnest(polroles) AS r (id) \
         WHERE CASE WHEN id = 0 THEN true ELSE pg_has_role(id, 'USAGE') END)) AS p) END"
    )
}

/// What the catalog shows of one table, for the connection's role.
pub(super) struct Table {
    pub(super) placeholder: &'static str,
    /// Qualified, and quoted where needed, as are `schema` and `user`.
    pub(super) name: String,
    pub(super) is_unlogged: bool,
    schema: String,
    user: String,
    unquoted_user: String,
    exists: bool,
    may_use_schema: bool,
    may_hide_rows_from_reads: bool,
    /// From an UPDATE or a DELETE.
    may_hide_rows_from_writes: bool,
    granted: Vec<&'static str>,
}

impl Table {
    fn lacking(&self, role: Role) -> Vec<&'static str> {
        let needed = privileges(role, self.placeholder).iter().copied();
        needed.filter(|privilege| self.exists && !self.granted.contains(privilege)).collect()
    }

    /// The statement that lets the role reach every row, unless it already does.
    fn missing_policy(&self, role: Role) -> Option<String> {
        let Self { name, user, unquoted_user, .. } = self;
        let needed = privileges(role, self.placeholder);
        let writes = needed.contains(&"UPDATE");
        let may_miss_rows = (self.may_hide_rows_from_reads && !needed.is_empty())
            || (self.may_hide_rows_from_writes && writes);
        let command = if writes { "ALL" } else { "SELECT" };
        // Several roles may each need a policy on one table.
        let policy = quoted(&format!("aftercommit_{}_{unquoted_user}", command.to_lowercase()));
        may_miss_rows
            .then(|| format!("CREATE POLICY {policy} ON {name} FOR {command} TO {user} USING (true)"))
    }
}

/// A query for the [`Table`] of each placeholder.
pub(super) fn query(installed: &Installation, placeholders: &[&str]) -> String {
    let names: Vec<String> =
        placeholders.iter().map(|table| prefixed_name(&installed.prefix, table)).collect();
    query_by_name(&installed.schema, &names)
}

/// Unlike a cast to `regclass`, this needs no privilege on the schema.
fn query_by_name(schema: &str, names: &[impl AsRef<str>]) -> String {
    let schema = (DIALECT.text)(schema);
    let names = list(names.iter().map(|name| (DIALECT.text)(name.as_ref())));
    let granted =
        list(READ_WRITE.iter().map(|privilege| format!("has_table_privilege(c.oid, '{privilege}')")));
    let [selects, updates, deletes] = ['r', 'w', 'd'].map(may_hide_rows_from);
    format!(
        "SELECT quote_ident({schema}), quote_ident(t.name), quote_ident(current_user), c.oid IS NOT NULL, c.relpersistence <> 'p', \
         has_schema_privilege(n.oid, 'USAGE'), {selects}, {updates} OR {deletes}, current_user::text, {granted} \
         FROM unnest(ARRAY[{names}]) WITH ORDINALITY AS t (name, number) LEFT JOIN pg_namespace AS n ON n.nspname = ({schema})::name \
         LEFT JOIN pg_class AS c ON c.relnamespace = n.oid AND c.relname = t.name::name ORDER BY t.number"
    )
}

pub(super) fn decode(placeholders: &[&'static str], rows: &[Row]) -> Vec<Table> {
    const FIRST_PRIVILEGE: usize = 9;
    let table = |(placeholder, row): (&&'static str, &Row)| {
        let granted = (FIRST_PRIVILEGE..).zip(READ_WRITE).filter(|(column, _)| row.is_true(*column));
        Table {
            placeholder,
            name: format!("{}.{}", row.string(0), row.string(1)),
            schema: row.string(0),
            user: row.string(2),
            exists: row.is_true(3),
            is_unlogged: row.is_true(4),
            may_use_schema: row.is_true(5),
            may_hide_rows_from_reads: row.is_true(6),
            may_hide_rows_from_writes: row.is_true(7),
            unquoted_user: row.string(8),
            granted: granted.map(|(_, privilege)| *privilege).collect(),
        }
    };
    placeholders.iter().zip(rows).map(table).collect()
}

/// Reads all tables, in one request.
pub(super) async fn read(
    conn: &mut PgConnection,
    installed: &Installation,
) -> Result<Vec<Table>, sqlx::Error> {
    let placeholders: Vec<&str> = MIGRATION.tables().collect();
    let rows = sqlx::raw_sql(AssertSqlSafe(query(installed, &placeholders))).fetch_all(conn).await?;
    Ok(decode(&placeholders, &Row::decode_all(rows)?))
}

/// Reads the broker's tables. They have no prefix, so each name is its own placeholder.
#[cfg(feature = "pgqueue")]
pub(super) async fn read_of_broker(
    conn: &mut PgConnection,
    schema: &str,
    names: &[&'static str],
) -> Result<Vec<Table>, sqlx::Error> {
    let rows = sqlx::raw_sql(AssertSqlSafe(query_by_name(schema, names))).fetch_all(conn).await?;
    Ok(decode(names, &Row::decode_all(rows)?))
}

/// The statement that provides what the role lacks on the broker's tables, if anything.
#[cfg(feature = "pgqueue")]
pub(crate) async fn grant_for_broker(
    conn: &mut PgConnection,
    schema: &str,
    names: &[&'static str],
) -> Result<Option<String>, sqlx::Error> {
    Ok(grant(&read_of_broker(conn, schema, names).await?, Role::Worker))
}

/// Returns the tables if the role may start on them.
pub(super) async fn check(
    conn: &mut PgConnection,
    installed: &Installation,
    role: Role,
) -> Result<Vec<Table>, StoreError> {
    let failed = |source| fault::error(fault::of_statement(&source), CALL, source);
    let tables = read(conn, installed).await.map_err(failed)?;
    let versions = tables.iter().find(|table| table.placeholder == "{versions}" && table.exists);
    let versions = versions.ok_or_else(|| missing_table(&installed.tables.versions))?;
    // Without the version, it is unknown which tables should exist.
    if versions.may_use_schema && versions.lacking(role).is_empty() {
        refuse_hidden_rows(std::slice::from_ref(versions), role)?;
        require_current(read_version(conn, &installed.tables).await.map_err(failed)?)?;
        let missing: Vec<String> =
            tables.iter().filter(|table| !table.exists).map(|table| table.name.clone()).collect();
        refuse_missing(&missing, &versions.name)?;
    }
    if let Some(grant) = grant(&tables, role) {
        return Err(missing_privileges(role, &grant));
    }
    refuse_hidden_rows(&tables, role)?;
    Ok(tables)
}

/// The statement that provides what the role lacks on these tables of one schema, if anything.
pub(super) fn grant(tables: &[Table], role: Role) -> Option<String> {
    let Table { schema, user, may_use_schema, .. } = tables.first()?;
    let mut statements = Vec::new();
    if !may_use_schema {
        statements.push(format!("GRANT USAGE ON SCHEMA {schema} TO {user}"));
    }
    let incomplete: Vec<&Table> = tables.iter().filter(|table| !table.lacking(role).is_empty()).collect();
    if !incomplete.is_empty() {
        let lacking: Vec<&str> = incomplete.iter().flat_map(|table| table.lacking(role)).collect();
        let names = list(incomplete.iter().map(|table| &table.name));
        statements.push(format!("GRANT {} ON {names} TO {user}", privilege_list(&lacking)));
    }
    (!statements.is_empty()).then(|| statements.join("; "))
}

/// Row-level security hides rows without an error, so a worker would pass a blocked key, and an operator would change nothing.
pub(super) fn refuse_hidden_rows(tables: &[Table], role: Role) -> Result<(), StoreError> {
    let (hiding, policies): (Vec<&Table>, Vec<String>) =
        tables.iter().filter_map(|table| Some((table, table.missing_policy(role)?))).unzip();
    if hiding.is_empty() {
        return Ok(());
    }
    let what = format!(
        "row-level security may hide rows of {} from the role; give it BYPASSRLS, or run {}",
        list(hiding.iter().map(|table| &table.name)),
        policies.join("; ")
    );
    Err(StoreError::new(Fault::Schema, what))
}
