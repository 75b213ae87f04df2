//! Refuses an upsert whose guard against another row has no effect.
//!
//! `id = IF(id = :id, id, NULL)` is meant to fail if another unique key has matched a different row. But an AUTO_INCREMENT column
//! takes NULL as 0, so that row would be overwritten.

use aftercommit::sql::sqlx::{self, MySqlConnection};

use super::placeholders::enclosing;
use crate::mysql::meaning::is;
use crate::statement::other_row_error;
use crate::syntax::{Syntax, unquoted};

const IS_AUTO_INCREMENT: &str = "SELECT count(*) > 0 FROM information_schema.columns \
    WHERE table_schema = coalesce(?, database()) AND table_name = ? AND column_name = ? AND extra LIKE '%auto_increment%'";

pub(super) async fn check(
    db: &mut MySqlConnection,
    sql: &str,
    schema: Option<&str>,
    table: &str,
) -> Result<(), sqlx::Error> {
    let Some(key) = guarded_column(sql) else { return Ok(()) };
    let query = sqlx::query_scalar(IS_AUTO_INCREMENT).bind(schema).bind(table).bind(unquoted(key));
    if !query.fetch_one(db).await? {
        return Ok(());
    }
    Err(sqlx::Error::InvalidArgument(format!(
        "AUTO_INCREMENT stores NULL in {key} as 0, so a row that only another unique key matches would be overwritten; end the \
         condition of that IF with: OR {}",
        other_row_error(key)
    )))
}

/// The column that an upsert sets to NULL in order to fail, unless its condition fails by itself.
fn guarded_column(sql: &str) -> Option<&str> {
    let tokens = Syntax::MySql.tokens(sql);
    let update = tokens.iter().position(|token| token.eq_ignore_ascii_case("DUPLICATE"))?;
    let column_at = |at: usize| {
        let [",", key, ",", null, ")", ..] = tokens[at..] else { return None };
        let open = enclosing(&tokens, at)?;
        let [.., column, "=", function] = tokens[..open] else { return None };
        let is_guard = column == key && is(function, &["IF"]) && is(null, &["NULL"]);
        (is_guard && !sql.contains(&other_row_error(key))).then_some(key)
    };
    (update..tokens.len()).rev().find_map(column_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_assignment_of_null_is_a_guard() {
        for (update, expected) in [
            ("a = ?, `k` = IF(`k` = f(?) AND j = ?, `k`, NULL)", Some("`k`")),
            ("k = IF(a, coalesce(IF(b, k, NULL), 0), 1)", None),
            ("a = IF(k = ?, k, NULL)", None),
            (&format!("k = IF(k = ? OR {}, k, NULL)", other_row_error("k")), None),
        ] {
            let sql = format!("INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE {update}");
            assert_eq!(guarded_column(&sql), expected, "{update}");
        }
    }
}
