//! Finds out whether a statement is an UPDATE, also behind a WITH clause.

/// The keywords that start the statement after a WITH clause.
const MAIN: [&str; 6] = ["INSERT", "UPDATE", "DELETE", "MERGE", "SELECT", "VALUES"];

/// Where a statement has an UPDATE. An upsert and `FOR UPDATE` are none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Nowhere.
    No,
    /// It is one, so the database reports the rows that it matches.
    Main,
    /// In its WITH clause, whose rows the database does not report.
    InWith,
}

impl Update {
    pub(crate) fn of(tokens: &[&str]) -> Self {
        let is_with = tokens.first().is_some_and(|first| first.eq_ignore_ascii_case("WITH"));
        let mut depth = 0;
        let mut previous = "";
        for &token in tokens {
            depth += i32::from(token == "(") - i32::from(token == ")");
            let is_update = token.eq_ignore_ascii_case("UPDATE");
            if depth > 0 && is_update && matches!(previous, "(" | ")") {
                return Self::InWith;
            }
            let is_main_keyword = depth == 0 && MAIN.iter().any(|word| word.eq_ignore_ascii_case(token));
            if is_main_keyword || !is_with {
                return if is_update { Self::Main } else { Self::No };
            }
            previous = token;
        }
        Self::No
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Syntax;
    use crate::statement::parse_one;

    #[test]
    fn update_is_found_behind_a_with_clause_but_not_in_an_upsert_or_lock() {
        for (sql, expected) in [
            ("/* a */ update t SET a = :x", Update::Main),
            ("WITH a (b) AS (SELECT 1 FROM c FOR UPDATE) UPDATE t SET d = :x", Update::Main),
            ("WITH a AS (UPDATE t SET b = 1 RETURNING *) INSERT INTO c SELECT * FROM a", Update::InWith),
            ("WITH a AS (WITH b AS (SELECT 1) UPDATE t SET c = 1) SELECT 1", Update::InWith),
            (
                "WITH a AS (SELECT 'UPDATE') INSERT INTO t TABLE a ON CONFLICT (b) DO UPDATE SET c = 1",
                Update::No,
            ),
            ("INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = 1", Update::No),
            ("SELECT a FROM t FOR UPDATE", Update::No),
        ] {
            assert_eq!(parse_one(sql, &["x"], Syntax::Standard).update, expected, "{sql}");
        }
    }
}
