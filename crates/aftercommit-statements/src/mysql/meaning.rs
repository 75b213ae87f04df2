//! The two places where sqlx's sessions give SQL another meaning than the `mysql` client's: `||` and `ROW_COUNT()`.

use aftercommit_diagnostics::command::CommandError;

use super::code::{StoredCode, sql_of};
use crate::statement::Statement;
use crate::syntax::Syntax;

/// The words that end an operand of a comparison.
const SEPARATORS: [&str; 19] = [
    ",", "&", "AND", "OR", "XOR", "CASE", "WHEN", "THEN", "ELSE", "END", "ON", "SET", "UPDATE", "FROM",
    "JOIN", "WHERE", "HAVING", "ORDER", "SELECT",
];
const COMPARISONS: [&str; 9] = ["=", "<", ">", "IS", "IN", "LIKE", "BETWEEN", "REGEXP", "RLIKE"];

/// Whether the token is one of these words, in any case.
pub(crate) fn is(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}

/// Config files rely on `||` to concatenate, so it does. Returns a warning if a statement has one, and refuses one between two
/// comparisons, which only OR can mean.
pub(super) fn check_pipes(statement: &Statement) -> Result<Option<String>, CommandError> {
    let sql = sql_of(statement);
    let tokens = Syntax::MySql.tokens(&sql);
    let mut pipes = (1..tokens.len()).filter(|at| tokens[at - 1..=*at] == ["|", "|"]).peekable();
    if pipes.peek().is_none() {
        return Ok(None);
    }
    if pipes.any(|at| compares(tokens[..at - 1].iter().rev(), ")") && compares(tokens[at + 1..].iter(), "("))
    {
        return Err(statement
            .at
            .error("|| concatenates here, unlike in the mysql client; write OR between comparisons"));
    }
    Ok(Some(format!(
        "{}: || concatenates here, whereas the mysql client reads it as OR by default; write CONCAT or OR",
        statement.at
    )))
}

/// Whether the operand that starts with these tokens is a comparison, in parentheses or not. `open` is the parenthesis that comes
/// first in their direction.
fn compares<'a>(tokens: impl Iterator<Item = &'a &'a str>, open: &str) -> bool {
    // For each open parenthesis, whether it holds a comparison and whether it holds anything beside one.
    let mut groups: Vec<(bool, bool)> = Vec::new();
    for &token in tokens {
        let (is_comparison, is_separator) = (is(token, &COMPARISONS), is(token, &SEPARATORS));
        match groups.last_mut() {
            _ if token == open => groups.push((false, false)),
            None if is_comparison => return true,
            None if is_separator || matches!(token, "(" | ")") => return false,
            None => {}
            Some(_) if matches!(token, "(" | ")") => {
                let closed = groups.pop();
                if closed == Some((true, false)) && groups.is_empty() {
                    return true;
                }
            }
            Some(group) => *group = (group.0 || is_comparison, group.1 || is_separator),
        }
    }
    false
}

/// The index of each token that starts a call of `ROW_COUNT()`.
pub(crate) fn row_count_calls(tokens: &[&str]) -> Vec<usize> {
    let is_call = |at: &usize| {
        is(tokens[*at], &["ROW_COUNT"])
            && tokens[at + 1..].starts_with(&["(", ")"])
            && !tokens[..*at].ends_with(&["."])
    };
    (0..tokens.len()).filter(is_call).collect()
}

/// Which rows of an update a connection counts. The protocol offers one count, which is chosen at login.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Counted {
    /// As the other databases do, and as `require_row` needs.
    Matched,
    /// The same, although stored code reads the count.
    MatchedAlsoInStoredCode,
    /// As the `mysql` client does.
    Changed,
}

impl Counted {
    pub(super) fn for_statements(statements: &[Statement], code: &StoredCode) -> Result<Self, CommandError> {
        let has = |statement: &Statement, test: fn(&[&str]) -> bool| {
            test(&Syntax::MySql.tokens(&sql_of(statement)))
        };
        let updates = |tokens: &[&str]| {
            (0..tokens.len())
                .any(|at| is(tokens[at], &["UPDATE"]) && (at == 0 || !is(tokens[at - 1], &["FOR"])))
        };
        let reader = statements.iter().find(|it| has(it, |tokens| !row_count_calls(tokens).is_empty()));
        let by_default = statements.iter().find(|it| it.requires_row_by_default());
        if let Some(update) = by_default.filter(|_| reader.is_some() || code.mentions("ROW_COUNT")) {
            let place = reader.map_or_else(
                || "in a routine or trigger".to_owned(),
                |it| format!("at {}:{}", it.at.file, it.at.line),
            );
            return Err(update.at.error(format!(
                "an UPDATE must match a row, ROW_COUNT() {place} counts the rows that it changes, and a connection reports only \
                 one of the two counts; add require_row = false, and if the row must exist, precede the UPDATE with a \
                 SELECT … FOR UPDATE that has require_row = true"
            )));
        }
        let required = statements.iter().find(|it| it.requires_row() && has(it, updates));
        Ok(match (reader, required, code.mentions("ROW_COUNT")) {
            (Some(reader), Some(required), _) => {
                return Err(required.at.error(format!(
                    "require_row counts the rows that an update matches, ROW_COUNT() at {}:{} counts those that it changes, and \
                     a connection reports only one of the two; move require_row to a SELECT … FOR UPDATE of the row",
                    reader.at.file, reader.at.line
                )));
            }
            (None, _, false) => Self::Matched,
            (None, Some(_), true) => Self::MatchedAlsoInStoredCode,
            (_, None, _) => Self::Changed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::parse_one;

    #[test]
    fn pipes_are_refused_only_between_comparisons() {
        let check =
            |sql| check_pipes(&parse_one(sql, &["x"], Syntax::MySql)).map(|warning| warning.is_some()).ok();
        for (sql, expected) in [
            ("SELECT '||', a | b", Some(false)),
            ("UPDATE t SET a = b || :x, c = 1 WHERE d = :x || 'e' AND f = 2", Some(true)),
            ("UPDATE t SET a = b || IF(c = 1, 'd', 'e') WHERE f LIKE :x || '%' ORDER BY g = 1", Some(true)),
            (
                "UPDATE t SET a = b || (SELECT c FROM d WHERE e = 1) || CASE WHEN f = 1 THEN 'g' END",
                Some(true),
            ),
            ("DELETE FROM t WHERE a = :x || b = 2", None),
            ("DELETE FROM t WHERE (a > f(1, 2)) || (b IS NULL)", None),
        ] {
            assert_eq!(check(sql), expected, "{sql}");
        }
    }
}
