//! Decides where SQLite gets a decimal as text, which keeps its digits, and where as a number.
//!
//! Any text is greater than any number there, so only a decimal that is just stored, cast or concatenated stays text.

use crate::statement::Statement;
use crate::syntax::Syntax;

/// The addition converts as a literal would, so `5.0` stays a float. The cast makes a comparison with a text column numeric.
pub(super) const AS_NUMBER: &str = "CAST(? + 0 AS NUMERIC)";

/// No statement contains it, because SQLite's SQL ends there.
const MARK: &str = "\0";

const CLAUSES: [&str; 12] = [
    "VALUES",
    "SET",
    "SELECT",
    "FROM",
    "WHERE",
    "RETURNING",
    "ON",
    "GROUP",
    "HAVING",
    "ORDER",
    "LIMIT",
    "UNION",
];

fn is(token: Option<&&str>, words: &[&str]) -> bool {
    token.is_some_and(|token| words.iter().any(|word| word.eq_ignore_ascii_case(token)))
}

/// Whether this occurrence of a parameter can stay text.
pub(super) fn stays_text(statement: &Statement, occurrence: usize) -> bool {
    let sql = statement.render(|other| if other == occurrence { MARK } else { "?" }.to_owned());
    let tokens = Syntax::Standard.tokens(&sql);
    tokens.iter().position(|token| *token == MARK).is_some_and(|at| is_text(&tokens[..at], &tokens[at + 1..]))
}

/// Whether an expression is only stored, cast or concatenated. The arguments are the tokens around it.
fn is_text(before: &[&str], after: &[&str]) -> bool {
    let is_concatenated = before.ends_with(&["|", "|"]) || after.starts_with(&["|", "|"]);
    if is_concatenated {
        return true;
    }
    let Some(open) = enclosing_parenthesis(before) else {
        let ends_item = after.is_empty() || is(after.first(), &[",", "AS"]) || is(after.first(), &CLAUSES);
        return ends_item && (starts_assigned_value(before) || starts_selected_item(before));
    };
    let is_whole_item = is(before.last(), &["(", ","]) && is(after.first(), &[",", ")", "AS"]);
    if !is_whole_item {
        return false;
    }
    let outside = &before[..open];
    let function = outside.last();
    // These return an argument unchanged, so the use of their result decides.
    if is(function, &["coalesce", "ifnull"]) {
        let Some(close) = unmatched(after.iter(), "(", ")") else { return false };
        return is_text(&outside[..open - 1], &after[close + 1..]);
    }
    is(function, &["CAST"]) || starts_inserted_row(outside)
}

/// Whether the tokens end with `SET column =` or, in that clause, with `, column =`. Any other `=` compares.
fn starts_assigned_value(before: &[&str]) -> bool {
    let [.., separator, _column, "="] = before else { return false };
    is(clause(before), &["SET"]) && is(Some(separator), &["SET", ","])
}

fn starts_selected_item(before: &[&str]) -> bool {
    is(clause(before), &["SELECT"]) && is(before.last(), &["SELECT", ","])
}

/// Whether a parenthesis after these tokens opens a row of the statement's own VALUES, and not of a subquery's.
fn starts_inserted_row(before: &[&str]) -> bool {
    let starts_row = is(clause(before), &["VALUES"]) && is(before.last(), &["VALUES", ","]);
    starts_row && enclosing_parenthesis(before).is_none()
}

/// The index of the last parenthesis that is still open after these tokens.
fn enclosing_parenthesis(tokens: &[&str]) -> Option<usize> {
    unmatched(tokens.iter().rev(), ")", "(").map(|distance| tokens.len() - 1 - distance)
}

/// The position of the first `wanted` that no `opposite` pairs with.
fn unmatched<'a>(
    mut tokens: impl Iterator<Item = &'a &'a str>,
    opposite: &str,
    wanted: &str,
) -> Option<usize> {
    let mut depth = 0;
    tokens.position(|token| {
        depth += i32::from(*token == opposite) - i32::from(*token == wanted);
        depth < 0
    })
}

/// The keyword of the clause in which these tokens end.
fn clause<'a>(tokens: &'a [&'a str]) -> Option<&'a &'a str> {
    let mut depth = 0;
    tokens.iter().rev().find(|token| {
        depth += i32::from(**token == ")") - i32::from(**token == "(");
        depth == 0 && is(Some(token), &CLAUSES)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::parse_one;

    #[test]
    fn decimal_stays_text_only_where_it_is_stored_cast_or_concatenated() {
        let is_text = |sql| stays_text(&parse_one(sql, &["x"], Syntax::Standard), 0);
        for sql in [
            "INSERT INTO t (a, b) VALUES (f(1), :x)",
            "INSERT INTO t VALUES (1), (coalesce(:x, 0)) ON CONFLICT DO NOTHING",
            "INSERT INTO t SELECT 1, :x WHERE true",
            "UPDATE t SET a = (SELECT 1), \"b\" = :x WHERE a",
            "UPDATE t SET a = ifnull(:x, a)",
            "SELECT 1 WHERE CAST(:x AS TEXT) = a",
            "UPDATE t SET a = 'EUR ' || :x",
        ] {
            assert!(is_text(sql), "{sql}");
        }
        for sql in [
            "INSERT INTO t VALUES (min(:x, 100))",
            "INSERT INTO t VALUES (1, :x = 0)",
            "INSERT INTO t VALUES (coalesce(:x, 0) > 10)",
            "INSERT INTO t VALUES (:x BETWEEN 1 AND 10)",
            "UPDATE t SET a = b = :x",
            "UPDATE t SET a = 1 WHERE b = :x",
            "UPDATE t SET a = 1 WHERE b IN (1, :x)",
            "UPDATE t SET a = CASE :x WHEN 1 THEN 2 END",
            "WITH n (a) AS (VALUES (:x)) UPDATE t SET a = (SELECT a > 1 FROM n)",
            "DELETE FROM t WHERE (SELECT :x) > 1",
        ] {
            assert!(!is_text(sql), "{sql}");
        }
    }
}
