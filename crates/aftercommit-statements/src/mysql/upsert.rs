//! Repairs the upsert that earlier releases of `init` wrote.
//!
//! It ends in `id = IF(id = :id, id, NULL)`, which is meant to fail if another unique key has matched a different row. But an
//! AUTO_INCREMENT column takes NULL as 0, so that row was overwritten.

use aftercommit::sql::sqlx::{self, MySqlConnection};

use super::placeholders::{enclosing, span};
use crate::mysql::meaning::is;
use crate::statement::other_row_error;
use crate::syntax::{Syntax, unquoted};

const IS_REQUIRED: &str = "SELECT count(*) > 0 FROM information_schema.columns \
    WHERE table_schema = coalesce(?, database()) AND table_name = ? AND column_name = ? AND is_nullable = 'NO'";

/// Returns the statement with a check that fails. In a column that allows NULL, the assignment means what it says.
pub(super) async fn repaired(
    db: &mut MySqlConnection,
    sql: &str,
    (schema, table): (Option<&str>, &str),
) -> Result<Option<String>, sqlx::Error> {
    let Some((key, condition_end)) = null_check(sql) else { return Ok(None) };
    let is_required = sqlx::query_scalar(IS_REQUIRED).bind(schema).bind(table).bind(unquoted(key));
    let is_required: bool = is_required.fetch_one(db).await?;
    let (start, end) = sql.split_at(condition_end);
    Ok(is_required.then(|| format!("{start} OR {}{end}", other_row_error(key))))
}

/// The column of such a check, and the offset at which its condition ends.
fn null_check(sql: &str) -> Option<(&str, usize)> {
    let tokens = Syntax::MySql.tokens(sql);
    let update = tokens.iter().position(|token| token.eq_ignore_ascii_case("DUPLICATE"))?;
    let end = |at: usize| {
        let [comma @ ",", key, ",", null, ")", ..] = tokens[at..] else { return None };
        let open = enclosing(&tokens, at)?;
        let [.., column, "=", function] = tokens[..open] else { return None };
        let is_check = column == key && is(function, &["IF"]) && is(null, &["NULL"]);
        (is_check && !sql.contains(&other_row_error(key))).then(|| (key, span(sql, comma).start))
    };
    (update..tokens.len()).rev().find_map(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_assignment_of_null_is_a_check() {
        for (update, expected) in [
            ("a = ?, `k` = IF(`k` = f(?) AND j = ?, `k`, NULL)", Some("`k`")),
            ("k = IF(a, coalesce(IF(b, k, NULL), 0), 1)", None),
            ("a = IF(k = ?, k, NULL)", None),
            (&format!("k = IF(k = ? OR {}, k, NULL)", other_row_error("k")), None),
        ] {
            let sql = format!("INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE {update}");
            assert_eq!(null_check(&sql).map(|(key, _)| key), expected, "{update}");
        }
    }
}
