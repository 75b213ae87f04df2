//! The schema that holds the tables, and the SQL for it.
//!
//! Without a configured schema, the search path at first use decides. New tables go to its first existing schema, or else to the
//! first one that it names. Existing tables are looked for on the path and in `public`; if both have them, the path's count only if
//! they were created first. Tables outside the path's first schema may be another deployment's, so they need a configured schema.

use std::sync::{Arc, OnceLock};

use aftercommit_core::{Fault, StoreError};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, FromRow};

use super::options::PgInboxOptions;
use super::outbox::statements::Statements as OutboxStatements;
use super::protocol::Protocol;
use super::sequence_sql;
use super::statements::Statements;
use crate::lease;
use crate::names::{Name, Tables};

const PUBLIC: &str = "public";

/// The comment on a versions table that was created while `public` had none. Without it, tables that appear in `public`
/// later would look like this deployment's existing inbox.
pub(super) const INDEPENDENT: &str = "aftercommit: takes precedence over the schema public";

/// Reads only catalogs, so it needs no privileges and cannot abort a caller's transaction.
pub(super) const FIND: &str = "WITH found AS (SELECT nspname, array_position(current_schemas(false), nspname) AS rank, \
    obj_description(c.oid, 'pg_class') AS comment FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
    WHERE relname = '{prefix}inbox_schema_versions') \
    SELECT (SELECT nspname::text FROM found WHERE nspname = 'public' OR rank IS NOT NULL \
    ORDER BY CASE WHEN nspname = 'public' THEN 1 WHEN comment = '{independent}' THEN 0 ELSE 2 END, rank LIMIT 1), \
    current_schema()::text, current_setting('search_path')";

/// One set of tables.
pub(super) struct Installation {
    pub(super) schema: String,
    pub(super) prefix: Name,
    pub(super) tables: Tables,
    pub(super) sql: Statements,
    pub(super) sequences: sequence_sql::Statements,
    pub(super) leases: lease::Statements,
    pub(super) outbox: OutboxStatements,
    /// Set by the first session, which asks the server what it supports.
    pub(super) protocol: OnceLock<Arc<Protocol>>,
}

impl Installation {
    pub(super) fn new(schema: &str, options: &PgInboxOptions) -> Arc<Self> {
        let tables = Tables::new(Some(schema), &options.prefix);
        Arc::new(Self {
            schema: schema.to_owned(),
            prefix: options.prefix.clone(),
            sql: Statements::new(options, &tables),
            sequences: sequence_sql::Statements::new(&tables),
            leases: lease::Statements::postgres(),
            outbox: OutboxStatements::new(options, &tables),
            protocol: OnceLock::new(),
            tables,
        })
    }
}

/// The schema of a store whose options name none.
pub(super) enum Location {
    Existing(String),
    New(String),
    /// The existing tables may be those of this deployment or of another.
    Ambiguous(StoreError),
}

pub(super) async fn locate(
    conn: &mut PgConnection,
    options: &PgInboxOptions,
) -> Result<Location, sqlx::Error> {
    let sql = FIND.replace("{prefix}", options.prefix.as_str()).replace("{independent}", INDEPENDENT);
    let row = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(conn).await?;
    let (existing, current, path): (Option<String>, Option<String>, String) = FromRow::from_row(&row)?;
    let first = current.unwrap_or_else(|| first_named(&path));
    let Some(existing) = existing else { return Ok(Location::New(first)) };
    if existing == first {
        return Ok(Location::Existing(existing));
    }
    let what = format!(
        "the search_path starts with the schema {first:?}, but there are inbox and outbox tables in {existing:?}, and deployments that \
         share them skip each other's message ids; with PgInboxOptions::schema or --schema, choose {existing:?} if those tables are \
         this deployment's, or else {first:?}"
    );
    Ok(Location::Ambiguous(StoreError::new(Fault::Refused, what)))
}

/// The schema to create when none of the path exists. Falling back to `public` would make deployments share an inbox.
pub(crate) fn first_named(path: &str) -> String {
    let mut names = path.split(',').map(str::trim).map(|name| {
        let quoted = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
        quoted.map_or_else(|| name.to_ascii_lowercase(), |name| name.replace("\"\"", "\""))
    });
    names.find(|name| !name.is_empty() && name != "$user").unwrap_or_else(|| PUBLIC.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_path_is_parsed_as_postgresql_parses_it() {
        for (path, first) in
            [("Shop, b", "shop"), (r#""$user", "Shop-A""#, "Shop-A"), (r#""""#, "public"), ("", "public")]
        {
            assert_eq!(first_named(path), first, "{path}");
        }
    }
}
