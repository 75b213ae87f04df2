//! Finds a statement's inserts into the outbox that set no `event_id`.

use crate::insert::items;
use crate::statement::{EVENTS, SCHEDULED, is_table};
use crate::syntax::unquoted;

/// The words between INSERT and its table.
const MODIFIERS: [&str; 10] = [
    "INTO",
    "OR",
    "ABORT",
    "FAIL",
    "IGNORE",
    "REPLACE",
    "ROLLBACK",
    "DELAYED",
    "HIGH_PRIORITY",
    "LOW_PRIORITY",
];

/// The words that start the values or the query of an insert.
const SOURCES: [&str; 5] = ["VALUES", "VALUE", "SELECT", "WITH", "TABLE"];

/// One such insert. All of its texts are tokens of the statement.
pub(super) struct Target<'a> {
    /// The table's name or alias, without a schema.
    pub(super) table: &'a str,
    pub(super) is_scheduled: bool,
    /// Without quotes.
    pub(super) columns: Vec<&'a str>,
    /// The parenthesis that closes the columns.
    pub(super) columns_end: &'a str,
    /// The values or the query.
    pub(super) source: &'a [&'a str],
    /// Whether the statement says what becomes of a duplicate.
    pub(super) has_conflict_rule: bool,
}

impl<'a> Target<'a> {
    /// The error says why an insert cannot be rewritten.
    pub(super) fn find_all(tokens: &'a [&'a str]) -> Result<Vec<Self>, &'static str> {
        let mut all = Vec::new();
        for (index, token) in tokens.iter().enumerate() {
            let is_modifier = tokens[..index].last().is_some_and(|before| is(before, &["OR"]));
            if is(token, &["INSERT", "REPLACE", "MERGE"]) && !is_modifier {
                all.extend(Self::parse(token, &tokens[index + 1..])?);
            }
        }
        Ok(all)
    }

    fn parse(keyword: &str, tokens: &'a [&'a str]) -> Result<Option<Self>, &'static str> {
        let tokens = &tokens[..position(tokens, &[")"]).unwrap_or(tokens.len())];
        let modifiers = tokens.iter().take_while(|token| is(token, &MODIFIERS)).count();
        let ([_, ".", _, ".", name, rest @ ..] | [_, ".", name, rest @ ..] | [name, rest @ ..]) =
            &tokens[modifiers..]
        else {
            return Ok(None);
        };
        let is_scheduled = is_table(name, SCHEDULED);
        if !is_scheduled && !is_table(name, EVENTS) {
            return Ok(None);
        }
        let (table, rest) = match rest {
            [word, alias, rest @ ..] if is(word, &["AS"]) => (*alias, rest),
            rest => (*name, rest),
        };
        // Without a list of columns, the values include the id.
        if rest.iter().find(|token| **token != "(").is_none_or(|first| is(first, &SOURCES)) {
            return Ok(None);
        }
        let ["(", list @ ..] = rest else { return refuse_without_id(keyword, rest).map(|()| None) };
        let Some(close) = position(list, &[")"]) else { return Ok(None) };
        let column = |item: Vec<&'a str>| item.into_iter().rfind(|token| *token != "]").map_or("", unquoted);
        let columns: Vec<&str> = items(list).into_iter().map(column).collect();
        if columns.iter().any(|column| is(column, &["event_id"])) {
            return Ok(None);
        }
        let rest = &list[close + 1..];
        let rule = find_outer(rest, starts_conflict_rule);
        let end = rule.or_else(|| position(rest, &["RETURNING"])).unwrap_or(rest.len());
        let has_modifier_rule = is(keyword, &["REPLACE"]) || is(tokens[0], &["OR"]);
        Ok(Some(Self {
            table,
            is_scheduled,
            columns,
            columns_end: list[close],
            source: &rest[..end],
            has_conflict_rule: has_modifier_rule || rule.is_some(),
        }))
    }

    /// The tokens of each row of VALUES, which end with its closing parenthesis. `None` for a query.
    pub(super) fn rows(&self) -> Option<Vec<&'a [&'a str]>> {
        let (keyword, mut rest) = self.source.split_first()?;
        if !is(keyword, &["VALUES", "VALUE"]) {
            return None;
        }
        let mut rows = Vec::new();
        loop {
            let row = match rest {
                ["(", row @ ..] => row,
                [word, "(", row @ ..] if is(word, &["ROW"]) => row,
                _ => return None,
            };
            let close = position(row, &[")"])?;
            rows.push(&row[..=close]);
            match &row[close + 1..] {
                [",", next @ ..] => rest = next,
                [] => return Some(rows),
                // MySQL's alias for the new row.
                [word, ..] => return is(word, &["AS"]).then_some(rows),
            }
        }
    }
}

/// For the forms whose columns do not follow the table.
fn refuse_without_id(keyword: &str, rest: &[&str]) -> Result<(), &'static str> {
    let start = if is(keyword, &["MERGE"]) { position(rest, &["INSERT"]) } else { Some(0) };
    let lacks_id =
        start.is_some_and(|start| !rest[start..].iter().any(|token| is(unquoted(token), &["event_id"])));
    if lacks_id { Err("only an INSERT with a list of columns gets derived ones") } else { Ok(()) }
}

fn starts_conflict_rule(tokens: &[&str]) -> bool {
    matches!(tokens, [on, kind, ..] if is(on, &["ON"]) && is(kind, &["CONFLICT", "DUPLICATE"]))
}

/// Whether the token is one of these words, in any case.
pub(super) fn is(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}

/// The index of the first of these words that is outside the parentheses which the tokens open.
pub(super) fn position(tokens: &[&str], words: &[&str]) -> Option<usize> {
    find_outer(tokens, |rest| is(rest[0], words))
}

/// `starts` gets the tokens from each candidate on.
fn find_outer(tokens: &[&str], starts: impl Fn(&[&str]) -> bool) -> Option<usize> {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        if depth == 0 && starts(&tokens[index..]) {
            return Some(index);
        }
        depth += i32::from(*token == "(") - i32::from(*token == ")");
    }
    None
}
