//! Refuses statements whose writes could differ from the message, or survive a rollback.

use aftercommit::sql::sqlx::{self, MySqlConnection};

use crate::mysql::meaning::is;
use crate::syntax::{Syntax, unquoted};

const ENGINE: &str = "SELECT CAST(t.engine AS char) FROM information_schema.tables AS t \
    JOIN information_schema.engines AS e ON e.engine = t.engine \
    WHERE table_schema = coalesce(?, database()) AND table_name = ? AND e.transactions = 'NO'";

const WRITES: [&str; 4] = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
const MODIFIERS: [&str; 4] = ["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "QUICK"];
const BEFORE_TABLE: [&str; 6] = ["INTO", "FROM", "JOIN", "STRAIGHT_JOIN", "USING", ","];
const AFTER_TABLES: [&str; 10] =
    ["SET", "VALUES", "VALUE", "SELECT", "TABLE", "WITH", "WHERE", "ORDER", "LIMIT", "RETURNING"];

/// Returns the tables that it may write. `sql` is a statement that the server has accepted. Tables behind a view, trigger or routine
/// are not seen.
pub(super) async fn check<'a>(
    db: &mut MySqlConnection,
    sql: &'a str,
) -> Result<Vec<(Option<&'a str>, &'a str)>, sqlx::Error> {
    let head = head(sql);
    if head.iter().skip(1).find(|token| !is(token, &MODIFIERS)).is_some_and(|token| is(token, &["IGNORE"])) {
        return Err(sqlx::Error::InvalidArgument(
            "IGNORE truncates or skips values that do not fit; remove it, and skip duplicates with ON DUPLICATE KEY UPDATE id = id"
                .to_owned(),
        ));
    }
    let tables = tables(&head);
    for &(schema, table) in &tables {
        let query = sqlx::query_scalar::<_, String>(ENGINE).bind(schema).bind(table);
        if let Some(engine) = query.fetch_optional(&mut *db).await? {
            return Err(sqlx::Error::InvalidArgument(format!(
                "the table {table} has the engine {engine}, which cannot roll back, so a redelivery could be applied twice; \
                 run ALTER TABLE {table} ENGINE = InnoDB, or if the statement only reads it, do so in a subquery"
            )));
        }
    }
    Ok(tables)
}

/// The tokens from a write's keyword to the end of its tables, without those in parentheses. Empty for a query or call.
fn head(sql: &str) -> Vec<&str> {
    let mut depth = 0;
    let outer = Syntax::MySql.tokens(sql).into_iter().filter(|token| {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        depth == 0
    });
    // It skips a WITH clause, and stops at the SELECT of a query.
    let statement = outer.skip_while(|token| !is(token, &WRITES) && !is(token, &["SELECT", "CALL"]));
    statement.take_while(|token| !is(token, &AFTER_TABLES) && !is(token, &["CALL"])).collect()
}

/// The database, if one is named, and the name of each table.
fn tables<'a>(head: &[&'a str]) -> Vec<(Option<&'a str>, &'a str)> {
    let table = |index: usize| match head[index..] {
        [before, ..] if !is(before, &WRITES) && !is(before, &MODIFIERS) && !is(before, &BEFORE_TABLE) => None,
        [_, schema, ".", table, ..] => Some((Some(unquoted(schema)), unquoted(table))),
        [_, table, ..] if !is(table, &MODIFIERS) && !is(table, &BEFORE_TABLE) => {
            Some((None, unquoted(table)))
        }
        _ => None,
    };
    (0..head.len()).filter_map(table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_tables_are_found() {
        for (sql, expected) in [
            ("INSERT INTO a (b, c) SELECT d, e FROM f, g", "a"),
            ("insert low_priority `s`.`a b` set b = 1, c = 2 on duplicate key update d = 1", "s.a b"),
            ("REPLACE a VALUES (1), (2)", "a"),
            ("WITH x AS (SELECT 1 FROM y) UPDATE a AS b JOIN c ON f(d, e), g SET h = 1, i = 2", "a c g"),
            ("DELETE QUICK FROM a WHERE b IN (SELECT 1 FROM c) ORDER BY d, e", "a"),
            ("SELECT a, replace(b, c, d) FROM e FOR UPDATE", ""),
            ("CALL a(1)", ""),
        ] {
            let name = |(schema, table): (Option<&str>, &str)| {
                schema.map_or(table.to_owned(), |it| format!("{it}.{table}"))
            };
            assert_eq!(Vec::from_iter(tables(&head(sql)).into_iter().map(name)).join(" "), expected, "{sql}");
        }
    }
}
