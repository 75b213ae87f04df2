//! Splits SQL into statements, and those at their named parameters.
//!
//! It recognises only quotes and comments. The database parses the rest, so that all of its dialect is available.

use super::Location;
use crate::error::CliError;

/// Other statements could end the transaction, or take effect when they are only prepared.
const ALLOWED: [&str; 8] = ["INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE", "SELECT", "WITH", "CALL"];

#[derive(Clone, Debug)]
pub(crate) struct Statement {
    /// The text before, between and after the parameters.
    pieces: Vec<String>,
    /// For each occurrence of a parameter, its index in the route.
    pub(crate) parameters: Vec<usize>,
    pub(crate) at: Location,
}

impl Statement {
    /// The SQL, with what `placeholder` returns for the number of each occurrence, from 0.
    pub(crate) fn render(&self, mut placeholder: impl FnMut(usize) -> String) -> String {
        let mut sql = String::new();
        for (index, piece) in self.pieces.iter().enumerate() {
            sql.extend(index.checked_sub(1).map(&mut placeholder));
            sql.push_str(piece);
        }
        sql
    }

    /// Whether this occurrence of a parameter is next to `<`, `<=`, `>` or `>=`.
    pub(crate) fn is_compared(&self, occurrence: usize) -> bool {
        let (before, after) = (self.pieces[occurrence].trim_end(), self.pieces[occurrence + 1].trim_start());
        before.trim_end_matches('=').ends_with(['<', '>']) || after.starts_with(['<', '>'])
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    /// White space or a comment.
    Blank,
    Semicolon,
    Named,
    Numbered,
    Other,
}

/// `names` are the route's parameters, and `start` is where `sql` begins.
pub(super) fn parse(sql: &str, names: &[&str], start: &Location) -> Result<Vec<Statement>, CliError> {
    let (mut statements, mut open) = (Vec::new(), None::<Statement>);
    let (mut at, mut offset) = (start.clone(), 0);
    while offset < sql.len() {
        let (before, rest) = sql.split_at(offset);
        let (token, length) =
            next_token(before, rest).ok_or_else(|| at.error("a quote or comment is not closed"))?;
        let text = &rest[..length];
        match (token, &mut open) {
            (Token::Semicolon, _) => statements.extend(open.take()),
            (Token::Blank, None) => {}
            (_, None) if ALLOWED.iter().any(|keyword| keyword.eq_ignore_ascii_case(text)) => {
                open =
                    Some(Statement { pieces: vec![text.to_owned()], parameters: Vec::new(), at: at.clone() });
            }
            (_, None) => {
                let allowed = ALLOWED.join(", ");
                return Err(at.error(format!(
                    "statements run in the inbox transaction, and start with one of {allowed}; found {text}"
                )));
            }
            (Token::Numbered, _) => {
                return Err(at.error(format!("{text} is not supported; name the parameter, as in :qty")));
            }
            (Token::Named, Some(statement)) => {
                let name = &text[1..];
                let undeclared = || {
                    at.error(format!(
                        "{text} is not declared; add to `params`, for example, {name}.text = \"/{name}\""
                    ))
                };
                statement
                    .parameters
                    .push(names.iter().position(|known| *known == name).ok_or_else(undeclared)?);
                statement.pieces.push(String::new());
            }
            (_, Some(statement)) => {
                statement.pieces.last_mut().into_iter().for_each(|piece| piece.push_str(text))
            }
        }
        at.line += text.matches('\n').count();
        offset += length;
    }
    statements.extend(open);
    if statements.is_empty() {
        return Err(start.error("there is no statement; to skip these messages, write sql = []"));
    }
    Ok(statements)
}

/// The words, quoted texts and symbols of a statement that [`parse`] has accepted.
pub(crate) fn tokens(sql: &str) -> Vec<&str> {
    let (mut tokens, mut offset) = (Vec::new(), 0);
    while let Some((token, length)) = next_token(&sql[..offset], &sql[offset..]) {
        tokens.extend((token != Token::Blank).then(|| &sql[offset..offset + length]));
        offset += length;
    }
    tokens
}

/// The token at the start of `rest`, and its length. `None` if it is not closed.
fn next_token(before: &str, rest: &str) -> Option<(Token, usize)> {
    let is_word = |character: char| character.is_alphanumeric() || character == '_';
    let word = |from: usize| {
        rest[from..].find(|character| !is_word(character)).map_or(rest.len(), |length| from + length)
    };
    let until = |end: &str, from: usize| Some(from + rest[from..].find(end)? + end.len());
    let mut characters = rest.chars();
    Some(match (characters.next()?, characters.next().unwrap_or(' ')) {
        (';', _) => (Token::Semicolon, 1),
        ('-', '-') => (Token::Blank, until("\n", 2).unwrap_or(rest.len())),
        ('/', '*') => (Token::Blank, until("*/", 2)?),
        // A doubled quote reads as two adjacent strings, which has the same effect.
        ('\'' | '"' | '`', _) => (Token::Other, until(&rest[..1], 1)?),
        ('E' | 'e', '\'') => (Token::Other, escape_string(rest)?),
        (':', ':') => (Token::Other, 2),
        // After a word it is an array slice, as in `a[1:n]`.
        (':', next) if (next.is_alphabetic() || next == '_') && !before.ends_with(is_word) => {
            (Token::Named, word(1))
        }
        ('$' | '?', '0'..='9') if !before.ends_with(is_word) => (Token::Numbered, word(1)),
        ('$', _) if !before.ends_with(is_word) && rest[word(1)..].starts_with('$') => {
            let tag = &rest[..=word(1)];
            (Token::Other, until(tag, tag.len())?)
        }
        (first, _) if is_word(first) => (Token::Other, word(0)),
        (first, _) => (if first.is_whitespace() { Token::Blank } else { Token::Other }, first.len_utf8()),
    })
}

/// The length of PostgreSQL's `E'…'`, in which a backslash escapes a quote.
fn escape_string(rest: &str) -> Option<usize> {
    let (bytes, mut index) = (rest.as_bytes(), 2);
    loop {
        match (bytes.get(index)?, bytes.get(index + 1)) {
            (b'\\', _) | (b'\'', Some(b'\'')) => index += 2,
            (b'\'', _) => return Some(index + 1),
            _ => index += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn rendered(sql: &str) -> Result<Vec<String>, String> {
        let start = Location { file: "f".to_owned(), line: 1, key: "sql".to_owned() };
        let statements = parse(sql, &["a", "é"], &start).map_err(|error| error.to_string())?;
        Ok(statements.iter().map(|it| it.render(|index| format!("<{}>", it.parameters[index]))).collect())
    }

    #[test]
    fn parameters_are_found_only_in_code() {
        let quoted = r#"SELECT ':a;', 'it''s :a', ":a", `:a`, E'\':a', $$:a;$$, $x$ $$ :a $x$, /* :a; */ b::a, c[1:a] -- :a;"#;
        assert_eq!(rendered(quoted).unwrap(), [quoted]);
        let two = rendered("-- first\n select :a::text,:é; ;\nDELETE FROM t WHERE a=:a; -- done").unwrap();
        assert_eq!(two, ["select <0>::text,<1>", "DELETE FROM t WHERE a=<0>"]);
    }

    #[test]
    fn an_error_names_its_line() {
        for (sql, expected) in [
            ("SELECT 1;\n/* x */ commit", "f:2: sql: statements run in the inbox transaction"),
            ("SELECT\n\n:b", "f:3: sql: :b is not declared"),
            ("SELECT $1", "f:1: sql: $1 is not supported"),
            ("SELECT 'a", "f:1: sql: a quote or comment is not closed"),
            (" -- nothing", "f:1: sql: there is no statement"),
        ] {
            let error = rendered(sql).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn only_parameters_are_replaced(rest in r#"[ aEé:$'"\\/*\n1-]{0,16}"#) {
            let sql = format!("SELECT {rest}");
            if let Ok(statements) = rendered(&sql) {
                prop_assert_eq!(statements.concat().replace("<0>", ":a").replace("<1>", ":é"), sql);
            }
        }
    }
}
