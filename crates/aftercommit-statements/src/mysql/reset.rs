//! Clears what one message's statements could leave in the session for the next.
//!
//! The protocol's own reset would end the transaction, which holds the message's claim. So the state is cleared by name, and a config
//! file that uses none costs no round trip.

use std::collections::BTreeSet;

use crate::mysql::code::{is_name_part, mentions};
use crate::syntax::Syntax;

/// The settings that change what a statement stores, apart from `sql_mode`, which the server restores after a routine.
const SETTINGS: [&str; 8] = [
    "auto_increment_increment",
    "auto_increment_offset",
    "div_precision_increment",
    "foreign_key_checks",
    "group_concat_max_len",
    "lc_time_names",
    "sql_select_limit",
    "unique_checks",
];

/// The limit of a user variable's name, in characters.
const MAX_NAME: usize = 64;

/// The statements that clear the state which this SQL uses. `time_zone` is the session's.
pub(super) fn statements(code: &[String], time_zone: &str) -> Vec<String> {
    let uses = |name: &str| code.iter().any(|sql| mentions(sql, name));
    let variables = BTreeSet::from_iter(code.iter().flat_map(|sql| user_variables(sql)));
    let mut assignments = Vec::from_iter(variables.iter().map(|name| format!("@`{name}` = NULL")));
    assignments
        .extend(SETTINGS.into_iter().filter(|name| uses(name)).map(|name| format!("{name} = DEFAULT")));
    assignments.extend(uses("time_zone").then(|| format!("time_zone = '{time_zone}'")));
    let mut statements =
        Vec::from_iter((!assignments.is_empty()).then(|| format!("SET {}", assignments.join(", "))));
    statements.extend(uses("LAST_INSERT_ID").then(|| "DO LAST_INSERT_ID(0)".to_owned()));
    let tables = BTreeSet::from_iter(code.iter().flat_map(|sql| temporary_tables(sql)));
    statements.extend(tables.iter().map(|table| format!("DROP TEMPORARY TABLE IF EXISTS {table}")));
    statements
}

/// The names in lower case, without those of the store. Like [`mentions`], it searches strings too.
pub(super) fn user_variables(sql: &str) -> Vec<String> {
    let name = |(at, _): (usize, &str)| {
        let (before, rest) = (&sql[..at], &sql[at + 1..]);
        let name = match rest.chars().next()? {
            _ if before.ends_with(|last| is_name_part(last) || last == '@') => return None,
            // The string '@'.
            quote @ ('\'' | '"') if before.ends_with(quote) => return None,
            quote @ ('`' | '\'' | '"') => rest[1..].split_once(quote)?.0,
            _ => rest.split(|next| !is_name_part(next) && next != '.').next()?,
        };
        let is_valid = (1..=MAX_NAME).contains(&name.chars().count())
            && !name.contains(|it| it == '`' || it > '\u{ffff}')
            && !name.ends_with(char::is_whitespace);
        Some(name.to_lowercase()).filter(|name| is_valid && !name.starts_with("aftercommit"))
    };
    sql.match_indices('@').filter_map(name).collect()
}

/// The names, as written, of the temporary tables that a routine creates.
fn temporary_tables(sql: &str) -> Vec<String> {
    let tokens = Syntax::MySql.tokens(sql);
    let starts = |tokens: &[&str], words: &[&str]| {
        tokens.len() >= words.len()
            && tokens.iter().zip(words).all(|(token, word)| token.eq_ignore_ascii_case(word))
    };
    let name = |at: usize| {
        let rest = [&["CREATE", "TEMPORARY", "TABLE"], &["REPLACE", "TEMPORARY", "TABLE"]]
            .iter()
            .any(|words| starts(&tokens[at..], *words))
            .then(|| &tokens[at + 3..])?;
        match if starts(rest, &["IF", "NOT", "EXISTS"]) { &rest[3..] } else { rest } {
            [schema, ".", table, ..] => Some(format!("{schema}.{table}")),
            [table, ..] => Some((*table).to_owned()),
            [] => None,
        }
    };
    (0..tokens.len()).filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::statements;

    #[test]
    fn only_state_that_is_used_is_cleared() {
        for (sql, expected) in [
            ("INSERT INTO t VALUES ('a@b.c', concat(a, '@', b), @@version, @aftercommit)", None),
            ("SELECT @A.b:=1, @`c d`, @'a.B'", Some("SET @`a.b` = NULL, @`c d` = NULL")),
            ("SELECT last_insert_id()", Some("DO LAST_INSERT_ID(0)")),
            (
                "BEGIN SET time_zone = '+01:00', unique_checks = 0; CREATE TEMPORARY TABLE IF NOT EXISTS s.`t` (n int); END",
                Some(
                    "SET unique_checks = DEFAULT, time_zone = '+00:00'; DROP TEMPORARY TABLE IF EXISTS s.`t`",
                ),
            ),
        ] {
            assert_eq!(
                statements(&[sql.to_owned()], "+00:00").join("; "),
                expected.unwrap_or_default(),
                "{sql}"
            );
        }
    }
}
