//! The stored code that a config file's statements can run: procedures, functions, triggers and views.

use std::collections::BTreeSet;

use aftercommit::sql::sqlx::{self, MySqlPool};

use crate::statement::Statement;
use crate::syntax::{Syntax, unquoted};

/// For each object of a database, the name by which SQL reaches it, and its body. That of a routine is NULL without a privilege.
const OBJECTS: &str = "SELECT CAST(routine_name AS char), CAST(routine_definition AS char) FROM information_schema.routines \
    WHERE routine_schema = coalesce(?, database()) \
    UNION ALL SELECT CAST(event_object_table AS char), CAST(action_statement AS char) FROM information_schema.triggers \
    WHERE event_object_schema = coalesce(?, database()) \
    UNION ALL SELECT CAST(table_name AS char), CAST(coalesce(view_definition, '') AS char) FROM information_schema.views \
    WHERE table_schema = coalesce(?, database())";

/// An object counts as reachable wherever its name appears, so this may hold more code than can run.
pub(crate) struct StoredCode {
    pub(crate) bodies: Vec<String>,
    /// The routines whose body the user may not read.
    pub(crate) unreadable: BTreeSet<String>,
}

impl StoredCode {
    pub(crate) async fn reachable_from(
        pool: &MySqlPool,
        statements: &[Statement],
    ) -> Result<Self, sqlx::Error> {
        let mut pending = Vec::from_iter(statements.iter().map(sql_of));
        let (mut objects, mut schemas) = (objects_in(pool, None).await?, BTreeSet::new());
        let mut code = Self { bodies: Vec::new(), unreadable: BTreeSet::new() };
        while let Some(sql) = pending.pop() {
            for pair in Syntax::MySql.tokens(&sql).windows(2).filter(|pair| pair[1] == ".") {
                let schema = unquoted(pair[0]);
                if schemas.insert(schema.to_owned()) {
                    objects.extend(objects_in(pool, Some(schema)).await?);
                }
            }
            for (name, body) in objects.extract_if(.., |(name, _)| mentions(&sql, name)) {
                if let Some(body) = body {
                    code.bodies.push(body.clone());
                    pending.push(body);
                } else {
                    code.unreadable.insert(name);
                }
            }
        }
        Ok(code)
    }

    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.bodies.iter().any(|body| mentions(body, name))
    }
}

async fn objects_in(
    pool: &MySqlPool,
    schema: Option<&str>,
) -> Result<Vec<(String, Option<String>)>, sqlx::Error> {
    sqlx::query_as(OBJECTS).bind(schema).bind(schema).bind(schema).fetch_all(pool).await
}

/// A statement with `?` for each parameter.
pub(crate) fn sql_of(statement: &Statement) -> String {
    statement.render(|_| "?".to_owned())
}

pub(crate) fn is_name_part(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$')
}

/// Whether the name appears as a whole word, in any case. Strings are searched too, because a routine may execute one, and because
/// MySQL's catalogue drops the escapes that would show where one ends.
pub(crate) fn mentions(sql: &str, name: &str) -> bool {
    let (sql, name) = (sql.to_lowercase(), name.to_lowercase());
    sql.match_indices(&name).any(|(at, _)| {
        !sql[..at].ends_with(is_name_part) && !sql[at + name.len()..].starts_with(is_name_part)
    })
}
