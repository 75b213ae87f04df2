//! What a user's privileges let it see in the catalog of MySQL or MariaDB, which omits the rest without an error.

use crate::executor::Row;

/// The lines of `SHOW GRANTS`. Unlike `information_schema`, they include the privileges of roles.
pub(super) struct Grants(Vec<Grant>);

struct Grant {
    is_revoked: bool,
    privileges: Vec<String>,
    /// `*.*`, `schema.*` or `schema.table`.
    scope: String,
}

impl Grants {
    pub(super) fn of(rows: &[Row]) -> Self {
        Self(rows.iter().filter_map(|row| Grant::parse(row.text(0)?)).collect())
    }

    /// `table` is `*` for all of the schema's.
    pub(super) fn shows_triggers(&self, schema: &str, table: &str) -> bool {
        self.has("TRIGGER", schema, table)
    }

    pub(super) fn lists_routines(&self, schema: &str) -> bool {
        let privileges = ["EXECUTE", "ALTER ROUTINE", "CREATE ROUTINE", "SHOW_ROUTINE"];
        privileges.into_iter().any(|privilege| self.has(privilege, schema, "*"))
    }

    /// A grant on a pattern of schemas does not count, so the search has a doubt instead.
    fn has(&self, privilege: &str, schema: &str, table: &str) -> bool {
        let scopes = ["*.*".to_owned(), format!("{schema}.*"), format!("{schema}.{table}")];
        let applies = |grant: &&Grant| {
            let is_listed = grant.privileges.iter().any(|name| name == privilege || name == "ALL PRIVILEGES");
            is_listed && scopes.contains(&grant.scope)
        };
        let mut grants = self.0.iter().filter(applies).peekable();
        grants.peek().is_some() && grants.all(|grant| !grant.is_revoked)
    }
}

impl Grant {
    fn parse(line: &str) -> Option<Self> {
        let (verb, rest) = line.split_once(' ')?;
        let (privileges, rest) = rest.split_once(" ON ")?;
        let is_revoked = verb == "REVOKE";
        let (scope, _) = rest.split_once(if is_revoked { " FROM " } else { " TO " })?;
        Some(Self {
            is_revoked,
            privileges: privileges.split(',').map(|name| name.trim().to_owned()).collect(),
            scope: scope.replace(['`', '"', '\\'], ""),
        })
    }
}
