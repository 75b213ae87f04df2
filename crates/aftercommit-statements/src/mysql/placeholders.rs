//! Writes a statement's placeholders so that each acts like a literal in the `mysql` client.

use std::ops::Range;

use aftercommit_mapping::parameter::{Kind, Parameter};

use super::decimal::{Decimals, Place};
use super::times::is_time;
use crate::mysql::code::sql_of;
use crate::mysql::meaning::{is, row_count_calls};
use crate::statement::Statement;
use crate::syntax::Syntax;

/// The ways to write text that is stored or passed on, in order of preference.
///
/// MySQL converts a bare parameter to the type and character set of its neighbours, so that `coalesce(?, n)` turns `007` into 7, and
/// `coalesce(?, '', latin1_column)` garbles `é`. The first form prevents both, but conflicts with some collations, which preparing shows.
/// The last adds nothing.
pub(super) const TEXT_FORMS: [Option<Form>; 3] = [Some(("CAST(", "AS CHAR)")), Some(("CONCAT(", ")")), None];
const BYTES_FORM: Form = ("CAST(", "AS BINARY)");

/// What precedes and follows a placeholder.
type Form = (&'static str, &'static str);

const CONDITIONS: [&str; 6] = ["WHERE", "ON", "HAVING", "GROUP", "ORDER", "LIMIT"];
const BEFORE_VALUE: [&str; 6] = ["(", ",", "SELECT", "DISTINCT", "THEN", "ELSE"];
const OPERATORS: [&str; 16] =
    ["=", "<", ">", "!", "+", "-", "*", "/", "%", "DIV", "MOD", "NOT", "IN", "LIKE", "BETWEEN", "REGEXP"];

/// What a placeholder is bound to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Slot {
    /// The statement's next parameter.
    Value,
    Decimal,
    /// The previous statement's `ROW_COUNT()`, which the server forgets when it is asked for warnings.
    RowCount,
}

/// Returns the SQL and its placeholders, or `None` if the statement has a `?` of its own.
pub(super) fn render(
    statement: &Statement,
    parameters: &[Parameter],
    text_form: Option<Form>,
) -> Option<(String, Vec<Slot>)> {
    let sql = sql_of(statement);
    let tokens = Syntax::MySql.tokens(&sql);
    let (calls, mut used) =
        (row_count_calls(&tokens), statement.parameters.iter().map(|index| &parameters[*index]));
    let (text, bytes) = (string(text_form), string(text_form.and(Some(BYTES_FORM))));
    let (mut rendered, mut slots, mut end) = (String::new(), Vec::new(), 0);
    for (at, token) in tokens.iter().enumerate() {
        let (last, placeholder, slot) = match *token {
            _ if calls.contains(&at) => (at + 2, "CAST(? AS SIGNED)", Slot::RowCount),
            "?" => match used.next()? {
                // The server refuses the `Z`.
                parameter if is_time(parameter) => (at, "TRIM(TRAILING 'Z' FROM ?)", Slot::Value),
                Parameter { kind: Kind::Decimal, .. } => (at, "?", Slot::Decimal),
                // JSON functions would take the protocol's boolean for a number.
                Parameter { kind: Kind::Boolean, .. } => (at, "(? <> 0)", Slot::Value),
                Parameter { kind: Kind::Text | Kind::Json, .. } if is_value(&tokens, at) => {
                    (at, text.as_str(), Slot::Value)
                }
                Parameter { kind: Kind::Bytes, .. } if is_value(&tokens, at) => {
                    (at, bytes.as_str(), Slot::Value)
                }
                _ => (at, "?", Slot::Value),
            },
            _ => continue,
        };
        rendered.extend([&sql[end..span(&sql, token).start], placeholder]);
        slots.push(slot);
        end = span(&sql, tokens[last]).end;
    }
    Some((rendered + &sql[end..], slots))
}

/// The branch that is never taken makes the type a long one. Otherwise a derived table would silently keep only the first 64 KiB.
/// MariaDB types a parameter by its value, and skips the comments.
fn string(form: Option<Form>) -> String {
    form.map_or_else(
        || "?".to_owned(),
        |(before, after)| format!("/*!80022 IF(1, {before}*/ ? /*!80022 {after}, SPACE(1073741823))*/"),
    )
}

/// Whether the token is stored or passed on, as opposed to an operand or part of a condition. There the neighbour's type is the right
/// one: it keeps a comparison exact and in the column's collation, and lets it use an index.
fn is_value(tokens: &[&str], at: usize) -> bool {
    // For each open parenthesis, whether it is in a condition.
    let (mut outer, mut is_condition, mut assigns) = (Vec::new(), false, false);
    for (index, token) in tokens[..at].iter().enumerate() {
        match *token {
            "(" => {
                outer.push(is_condition);
                is_condition |= index > 0 && is(tokens[index - 1], &["IN", "GREATEST", "LEAST"]);
            }
            ")" => is_condition = outer.pop().unwrap_or(false),
            _ if is(token, &CONDITIONS) => is_condition = true,
            _ if is(token, &["SET", "UPDATE", "SELECT"]) => {
                is_condition = outer.last().copied().unwrap_or(false);
                assigns |= !is(token, &["SELECT"]);
            }
            _ => {}
        }
    }
    let is_assigned = match tokens[..at] {
        [.., before, _, ".", _, "="] | [.., before, _, "="] => {
            assigns && outer.is_empty() && is(before, &["SET", "UPDATE", ","])
        }
        _ => false,
    };
    let starts_value = is_assigned || tokens[..at].last().is_some_and(|before| is(before, &BEFORE_VALUE));
    !is_condition && starts_value && tokens.get(at + 1).is_none_or(|next| !is(next, &OPERATORS))
}

/// The decimals that MySQL would not treat like a literal: all in a statement with a query, and otherwise those that are values.
pub(super) fn decimals(sql: &str, slots: &[Slot]) -> Decimals {
    let tokens = Syntax::MySql.tokens(sql);
    let has_query = tokens.iter().any(|token| is(token, &["SELECT"]));
    let placeholders = (0..tokens.len()).filter(|at| tokens[*at] == "?").zip(slots);
    let parameters = placeholders.filter(|(_, slot)| **slot != Slot::RowCount).enumerate();
    let places = parameters
        .filter(|(_, (at, slot))| **slot == Slot::Decimal && (has_query || is_value(&tokens, *at)))
        .map(|(index, (at, _))| Place {
            offset: span(sql, tokens[at]).start,
            index,
            is_stored: !has_query && is_stored(&tokens, at),
        });
    Decimals(places.collect())
}

/// Whether a value goes to its column directly, by an assignment or in a row of VALUES.
fn is_stored(tokens: &[&str], at: usize) -> bool {
    let is_in_row = enclosing(tokens, at)
        .and_then(|open| tokens[..open].last())
        .is_some_and(|before| is(before, &["VALUES", "VALUE"]));
    tokens[..at].ends_with(&["="]) || is_in_row && is(tokens[at - 1], &["(", ","])
}

/// The index of the innermost parenthesis that is open at this token.
pub(super) fn enclosing(tokens: &[&str], at: usize) -> Option<usize> {
    let mut depth = 0;
    tokens[..at].iter().rposition(|token| {
        depth += i32::from(*token == ")") - i32::from(*token == "(");
        depth < 0
    })
}

/// Where one of its tokens is in `sql`.
fn span(sql: &str, token: &str) -> Range<usize> {
    let start = token.as_ptr().addr() - sql.as_ptr().addr();
    start..start + token.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operands_and_conditions_are_not_values() {
        // Each `v` is a value, and no `o` is.
        for sql in [
            "INSERT INTO t VALUES (v, f(v, o = a), o + 1, least(a, f(o))) ON DUPLICATE KEY UPDATE a = v, t.b = IF(c = o, v, d)",
            "UPDATE t JOIN u ON f(o) SET a = v, b = CASE WHEN c = o THEN v WHEN d IN (o, o) THEN v END WHERE e = f(o)",
            "INSERT INTO t SELECT v, a = o, (SELECT v FROM u WHERE a = (SELECT o)), v FROM u LIMIT o, o",
        ] {
            let tokens = Syntax::MySql.tokens(sql);
            for (at, token) in tokens.iter().enumerate().filter(|(_, token)| matches!(**token, "v" | "o")) {
                assert_eq!(is_value(&tokens, at), *token == "v", "{}", tokens[..=at].join(" "));
            }
        }
    }
}
