//! The names in a trigger, routine or view, for every dialect.

use std::iter::Peekable;
use std::str::Chars;

use crate::names::plain_name;

/// The tables that a statement changes are named between one of these words and the next of [`AFTER_TARGETS`].
const WRITES: &[&str] = &["insert", "update", "delete", "replace", "merge", "truncate", "copy"];
const AFTER_TARGETS: &[&str] = &["set", "where", "values", "select"];

/// A name, with the schema or other name before its dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) schema: Option<String>,
    pub(super) name: String,
}

impl Name {
    pub(super) fn of_table(table: &str) -> Self {
        match table.rsplit_once('.') {
            Some((schema, name)) => Self { schema: Some(schema.to_owned()), name: name.to_owned() },
            None => Self { schema: None, name: table.to_owned() },
        }
    }

    /// Whether it is the table of events or of scheduled events, in any schema and with any prefix.
    pub(super) fn is_outbox(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        ["{events}", "{scheduled}"].into_iter().any(|table| name.ends_with(&plain_name(table)))
    }

    pub(super) fn is_one_of(&self, words: &[&str]) -> bool {
        self.schema.is_none() && words.iter().any(|word| self.name.eq_ignore_ascii_case(word))
    }
}

/// What a body names outside its comments. The lists include keywords, which match no object.
#[derive(Default)]
pub(super) struct Code {
    pub(super) names: Vec<Name>,
    pub(super) written: Vec<Name>,
    pub(super) called: Vec<Name>,
    /// Whether it executes statements that it builds at run time.
    pub(super) is_dynamic: bool,
}

impl Code {
    pub(super) fn of(body: &str) -> Self {
        let tokens = tokens(body);
        let mut code = Self::default();
        let mut is_target = false;
        let mut previous: Option<&Name> = None;
        for (index, token) in tokens.iter().enumerate() {
            let Token::Name { name, is_in_string } = token else {
                is_target &= !matches!(token, Token::Symbol('(' | ';' | '=' | '\''));
                previous = None;
                continue;
            };
            let follows = |words| previous.is_some_and(|word| word.is_one_of(words));
            let has_arguments = matches!(tokens.get(index + 1), Some(Token::Symbol('(')));
            if has_arguments || follows(&["call"]) {
                code.called.push(name.clone());
            }
            if is_target {
                code.written.push(name.clone());
            }
            if name.is_one_of(WRITES) && !follows(&["for", "key"]) {
                is_target = true;
            } else if name.is_one_of(AFTER_TARGETS) {
                is_target = false;
            }
            code.is_dynamic |= !is_in_string && name.is_one_of(&["execute"]);
            code.names.push(name.clone());
            previous = Some(name);
        }
        code
    }
}

enum Token {
    Name { name: Name, is_in_string: bool },
    Symbol(char),
}

/// Strings are split into names too, because MySQL's catalog drops the escapes that would show where one ends.
fn tokens(body: &str) -> Vec<Token> {
    let is_name_part = |character: &char| character.is_alphanumeric() || matches!(character, '_' | '$');
    let mut tokens = Vec::new();
    let mut is_in_string = false;
    let mut rest = body.chars().peekable();
    while let Some(character) = rest.next() {
        match character {
            '-' if !is_in_string && rest.peek() == Some(&'-') => drop(take_until(&mut rest, "\n")),
            '/' if !is_in_string && rest.next_if_eq(&'*').is_some() => {
                // MySQL and MariaDB execute comments that begin with these.
                if !matches!(rest.peek(), Some('!' | 'M')) {
                    take_until(&mut rest, "*/");
                }
            }
            '"' | '`' if is_in_string => {}
            '"' | '`' => push_name(&mut tokens, take_until(&mut rest, &character.to_string()), false),
            _ if is_name_part(&character) => {
                let others = std::iter::from_fn(|| rest.next_if(is_name_part));
                push_name(&mut tokens, std::iter::once(character).chain(others).collect(), is_in_string);
            }
            _ if character.is_whitespace() => {}
            _ => {
                is_in_string ^= character == '\'';
                tokens.push(Token::Symbol(character));
            }
        }
    }
    tokens
}

/// Consumes `end` too, and returns what precedes it.
fn take_until(rest: &mut Peekable<Chars<'_>>, end: &str) -> String {
    let mut text = String::new();
    for character in rest {
        text.push(character);
        if let Some(before) = text.strip_suffix(end) {
            return before.to_owned();
        }
    }
    text
}

fn push_name(tokens: &mut Vec<Token>, name: String, is_in_string: bool) {
    let mut schema = None;
    if let [.., Token::Name { name: qualifier, .. }, Token::Symbol('.')] = &tokens[..] {
        schema = Some(qualifier.name.clone());
        tokens.truncate(tokens.len() - 2);
    }
    tokens.push(Token::Name { name: Name { schema, name }, is_in_string });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(names: &[Name], name: &str) -> bool {
        names.contains(&Name::of_table(name))
    }

    #[test]
    fn tables_that_are_only_read_or_commented_on_are_not_written() {
        let code = Code::of(
            "-- don't execute an insert into outbox_events\n SELECT '--' FROM prices FOR UPDATE OF prices; /* delete from old */ \
             UPDATE ONLY shop.\"Order Lines\", `b` SET n = total(1); INSERT INTO log(n) SELECT n FROM stock; CALL p;",
        );
        for table in ["shop.Order Lines", "b", "log"] {
            assert!(has(&code.written, table), "{table}");
        }
        for table in ["prices", "old", "stock"] {
            assert!(!has(&code.written, table), "{table}");
        }
        assert!(has(&code.called, "total") && has(&code.called, "p"));
        assert!(!code.is_dynamic && !code.names.iter().any(Name::is_outbox));
    }
}
