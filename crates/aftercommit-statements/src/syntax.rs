//! Splits SQL into tokens, by a database's rules for quotes and comments.

/// A database's rules for quotes and comments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// PostgreSQL, and the tokens of SQLite.
    Standard,
    /// It has the standard tokens, but takes other SQL for [event ids](crate::derive_event_ids).
    Sqlite,
    /// MySQL and MariaDB, without the mode `NO_BACKSLASH_ESCAPES`.
    MySql,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    /// White space or a comment.
    Blank,
    Semicolon,
    Named,
    Numbered,
    Other,
}

impl Syntax {
    /// The words, quoted texts and symbols of a statement that a config file has.
    pub(crate) fn tokens(self, sql: &str) -> Vec<&str> {
        let (mut tokens, mut offset) = (Vec::new(), 0);
        while let Some((token, length)) = self.next_token(&sql[..offset], &sql[offset..]) {
            tokens.extend((token != Token::Blank).then(|| &sql[offset..offset + length]));
            offset += length;
        }
        tokens
    }

    /// The token at the start of `rest`, and its length. `None` if it is not closed.
    pub(super) fn next_token(self, before: &str, rest: &str) -> Option<(Token, usize)> {
        let word = |from: usize| {
            rest[from..].find(|character| !is_word(character)).map_or(rest.len(), |length| from + length)
        };
        let until = |end: &str, from: usize| Some(from + rest[from..].find(end)? + end.len());
        let line = || until("\n", 1).unwrap_or(rest.len());
        let (mut characters, is_mysql) = (rest.chars(), self == Self::MySql);
        Some(match (characters.next()?, characters.next().unwrap_or(' ')) {
            (';', _) => (Token::Semicolon, 1),
            ('#', _) if is_mysql => (Token::Blank, line()),
            // MySQL reads `1--1` as a subtraction.
            ('-', '-') if !is_mysql || characters.next().is_none_or(|next| next <= ' ') => {
                (Token::Blank, line())
            }
            // MySQL runs the content of such a comment.
            ('/', '*') if is_mysql && (rest.starts_with("/*!") || rest.starts_with("/*M!")) => {
                (Token::Other, until("*/", 2)?)
            }
            ('/', '*') if is_mysql => (Token::Blank, until("*/", 2)?),
            // SQLite's comments do not nest.
            ('/', '*') => (Token::Blank, nested_comment(rest).or_else(|| until("*/", 2))?),
            ('\'' | '"', _) if is_mysql => (Token::Other, escape_string(rest, 0)?),
            // A doubled quote reads as two adjacent strings, which has the same effect.
            ('\'' | '"' | '`', _) => (Token::Other, until(&rest[..1], 1)?),
            ('E' | 'e', '\'') => (Token::Other, escape_string(rest, 1)?),
            (':', ':') => (Token::Other, 2),
            // After a word it is an array slice, as in `a[1:n]`.
            (':', next) if (next.is_alphabetic() || next == '_') && !before.ends_with(is_word) => {
                (Token::Named, word(1))
            }
            // In MySQL it is part of a name.
            ('$', _) if is_mysql => (Token::Other, 1),
            ('$' | '?', '0'..='9') if !before.ends_with(is_word) => (Token::Numbered, word(1)),
            ('$', _) if !before.ends_with(is_word) && rest[word(1)..].starts_with('$') => {
                let tag = &rest[..=word(1)];
                (Token::Other, until(tag, tag.len())?)
            }
            (first, _) if is_word(first) => (Token::Other, word(0)),
            (first, _) => (if first.is_whitespace() { Token::Blank } else { Token::Other }, first.len_utf8()),
        })
    }
}

pub(crate) fn unquoted(name: &str) -> &str {
    name.trim_matches(['"', '`', '\''])
}

pub(super) fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The length of a comment under PostgreSQL's rule that comments nest.
fn nested_comment(rest: &str) -> Option<usize> {
    let (bytes, mut index, mut depth) = (rest.as_bytes(), 2, 1);
    while depth > 0 {
        let step = match bytes.get(index..index + 2)? {
            b"/*" => 1,
            b"*/" => -1,
            _ => 0,
        };
        depth += step;
        index += if step == 0 { 1 } else { 2 };
    }
    Some(index)
}

/// The length of a string whose quote is at `start`, and in which a backslash escapes the next character.
fn escape_string(rest: &str, start: usize) -> Option<usize> {
    let (bytes, mut index) = (rest.as_bytes(), start + 1);
    let quote = bytes[start];
    loop {
        match (*bytes.get(index)?, bytes.get(index + 1)) {
            (b'\\', _) => index += 2,
            (byte, Some(&next)) if byte == quote && next == quote => index += 2,
            (byte, _) if byte == quote => return Some(index + 1),
            _ => index += 1,
        }
    }
}
