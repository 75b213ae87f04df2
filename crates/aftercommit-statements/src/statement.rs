//! Splits SQL into statements, and those at their named parameters.
//!
//! It recognises only quotes and comments. The database parses the rest, so that all of its dialect is available.

use aftercommit_diagnostics::command::CommandError;

use super::event_ids::EventId;
use super::invisible;
use super::location::Location;
use super::syntax::{Syntax, Token, is_word};
use super::update::Update;

/// Other statements could end the transaction, or take effect when they are only prepared.
const ALLOWED: [&str; 8] = ["INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE", "SELECT", "WITH", "CALL"];

pub(crate) const EVENTS: &str = "outbox_events";
pub(crate) const SCHEDULED: &str = "outbox_scheduled";

/// One SQL statement of a config file.
#[derive(Clone, Debug)]
pub struct Statement {
    /// The text before, between and after the parameters.
    pieces: Vec<String>,
    /// For each occurrence of a parameter, its index in the route.
    pub parameters: Vec<usize>,
    /// The file's `require_row`, if it states one.
    pub require_row: Option<bool>,
    /// Whether it updates rows.
    pub update: Update,
    /// Where it starts.
    pub at: Location,
    /// The parameters that were added for the ids of its events.
    pub(crate) event_ids: Vec<EventId>,
    outbox: OutboxUse,
}

/// An addition to a statement.
pub(crate) enum Part {
    Text(String),
    /// With its index in the route.
    Parameter(usize),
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

    /// Adds a part between two tokens. `offset` counts each earlier parameter as it is written, with its name from `names`.
    pub(crate) fn insert(&mut self, mut offset: usize, part: &Part, names: &[&str]) {
        let mut index = 0;
        while offset > self.pieces[index].len() {
            offset -= self.pieces[index].len() + ":".len() + names[self.parameters[index]].len();
            index += 1;
        }
        match part {
            Part::Text(text) => self.pieces[index].insert_str(offset, text),
            Part::Parameter(parameter) => {
                let rest = self.pieces[index].split_off(offset);
                self.pieces.insert(index + 1, rest);
                self.parameters.insert(index, *parameter);
            }
        }
    }

    /// The occurrences of the parameters that the file declares.
    pub(crate) fn declared_parameters(&self) -> impl Iterator<Item = &usize> {
        self.parameters.iter().filter(|index| self.event_ids.iter().all(|id| id.parameter != **index))
    }

    /// Its first word, in upper case.
    pub fn keyword(&self) -> String {
        self.pieces[0].chars().take_while(char::is_ascii_alphabetic).collect::<String>().to_ascii_uppercase()
    }

    /// Whether it fails if it affects no row. By default only an UPDATE does, because its message would be lost.
    #[must_use]
    pub fn requires_row(&self) -> bool {
        self.require_row.unwrap_or(self.update == Update::Main)
    }

    /// Whether it requires a row although the file does not say so.
    pub(crate) fn requires_row_by_default(&self) -> bool {
        self.require_row.is_none() && self.requires_row()
    }

    /// A procedure reports no number of rows.
    #[must_use]
    pub fn is_call(&self) -> bool {
        self.pieces[0].get(..4).is_some_and(|start| start.eq_ignore_ascii_case("CALL"))
    }

    /// Whether it names the outbox table, with any prefix.
    #[must_use]
    pub const fn uses_outbox(&self) -> bool {
        self.outbox.names_events
    }

    /// Whether it names that table or the one of scheduled events, which a migration creates.
    #[must_use]
    pub const fn needs_migration(&self) -> bool {
        self.outbox.names_events || self.outbox.names_scheduled
    }

    /// Whether the table that it changes has the outbox's events or scheduled events, so that a rebuild can skip it.
    pub(crate) const fn changes_events(&self) -> bool {
        self.outbox.changes_table
    }

    /// Whether it may append an event beside another change, so that a rebuild can neither run nor skip it.
    pub(crate) fn may_hide_events(&self) -> bool {
        let OutboxUse { names_events, names_scheduled, changes_table } = self.outbox;
        self.is_call() || ((names_events || names_scheduled) && !changes_table)
    }
}

/// What a statement does with the outbox's tables.
#[derive(Clone, Copy, Debug, Default)]
struct OutboxUse {
    names_events: bool,
    names_scheduled: bool,
    changes_table: bool,
}

impl OutboxUse {
    fn of(statement: &Statement, syntax: Syntax) -> Self {
        let sql = statement.render(|_| " ".to_owned());
        let tokens = syntax.tokens(&sql);
        let before_table = match statement.keyword().as_str() {
            "INSERT" | "REPLACE" | "MERGE" => Some("INTO"),
            "DELETE" => Some("FROM"),
            "UPDATE" => Some("UPDATE"),
            _ => None,
        };
        let after = |word: &str| tokens.split(|token| token.eq_ignore_ascii_case(word)).nth(1);
        let changes_table = match before_table.and_then(after) {
            Some([_, ".", table, ..] | [table, ..]) => is_table(table, EVENTS) || is_table(table, SCHEDULED),
            _ => false,
        };
        let names = |table| tokens.iter().any(|token| is_table(token, table));
        Self { names_events: names(EVENTS), names_scheduled: names(SCHEDULED), changes_table }
    }
}

/// The name may have a prefix.
pub(crate) fn is_table(token: &str, name: &str) -> bool {
    token.trim_matches(['"', '`']).to_ascii_lowercase().ends_with(name)
}

/// `names` are the route's parameters, and `start` is where `sql` begins.
pub fn parse(
    sql: &str,
    names: &[&str],
    start: &Location,
    syntax: Syntax,
) -> Result<Vec<Statement>, CommandError> {
    let (mut statements, mut open) = (Vec::new(), None::<Statement>);
    let (mut at, mut offset) = (start.clone(), 0);
    let mut brackets = Vec::new();
    while offset < sql.len() {
        let (before, rest) = sql.split_at(offset);
        let (token, length) =
            syntax.next_token(before, rest).ok_or_else(|| at.error("a quote or comment is not closed"))?;
        let text = &rest[..length];
        // Outside quotes and comments, a database takes such a character for part of a name, and its error does not show it.
        let text = match text.chars().next().and_then(invisible::describe) {
            Some(_) if token == Token::Blank => " ",
            Some(cause) => return Err(at.error(cause)),
            None => text,
        };
        match text {
            "(" | "[" => brackets.push(text),
            ")" | "]" => drop(brackets.pop()),
            _ => {}
        }
        let is_slice = token == Token::Named
            && brackets.last() == Some(&"[")
            && is_slice_colon(before, names.contains(&&text[1..]));
        let token = if is_slice { Token::Other } else { token };
        match (token, &mut open) {
            (Token::Semicolon, _) => statements.extend(open.take()),
            (Token::Blank, None) => {}
            (_, None) if ALLOWED.iter().any(|keyword| keyword.eq_ignore_ascii_case(text)) => {
                open = Some(Statement {
                    pieces: vec![text.to_owned()],
                    parameters: Vec::new(),
                    require_row: None,
                    update: Update::No,
                    at: at.clone(),
                    event_ids: Vec::new(),
                    outbox: OutboxUse::default(),
                });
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
    for statement in &mut statements {
        statement.outbox = OutboxUse::of(statement, syntax);
        statement.update = Update::of(&syntax.tokens(&statement.render(|_| " ".to_owned())));
    }
    if statements.is_empty() {
        return Err(start.error("there is no statement; to skip these messages, write sql = []"));
    }
    Ok(statements)
}

/// Whether a colon inside square brackets separates the bounds of a slice, as in `a[(1):n]`. After a space, as in `a[1 :n]`, it may
/// also start a parameter that follows a keyword.
fn is_slice_colon(before: &str, is_declared: bool) -> bool {
    let ends_value = |text: &str| text.ends_with(|last| is_word(last) || last == ')' || last == ']');
    ends_value(before) || !is_declared && ends_value(before.trim_end())
}

/// An expression that fails in MySQL's strict mode, with the text in the error. Only stored code may use SIGNAL.
#[must_use]
pub fn mysql_error(text: &str) -> String {
    format!("CAST({text} AS SIGNED)")
}

/// The expression that fails an upsert which has matched the wrong row. NULL would not, because AUTO_INCREMENT takes it as 0.
#[must_use]
pub fn other_row_error(key: &str) -> String {
    mysql_error(&format!("CONCAT('a unique key matches the other row ', {key})"))
}

#[cfg(test)]
pub(crate) fn parse_one(sql: &str, names: &[&str], syntax: Syntax) -> Statement {
    parse(sql, names, &Location { file: "f".to_owned(), line: 1, key: "sql".to_owned() }, syntax)
        .unwrap()
        .remove(0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn rendered(sql: &str) -> Result<Vec<String>, String> {
        rendered_in(Syntax::Standard, sql)
    }

    fn rendered_in(syntax: Syntax, sql: &str) -> Result<Vec<String>, String> {
        let start = Location { file: "f".to_owned(), line: 1, key: "sql".to_owned() };
        let statements = parse(sql, &["a", "é"], &start, syntax).map_err(|error| error.to_string())?;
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
    fn nested_comments_and_slices_have_no_parameters() {
        for (sql, expected) in [
            ("SELECT /* a /* b */ :b; */ :a", "SELECT /* a /* b */ :b; */ <0>"),
            ("SELECT /* a /* b */ :a", "SELECT /* a /* b */ <0>"),
            (
                "SELECT c[(:a + 1):a], c[1 :n], c[:a], c[1: :a], ARRAY[1, :a]",
                "SELECT c[(<0> + 1):a], c[1 :n], c[<0>], c[1: <0>], ARRAY[1, <0>]",
            ),
        ] {
            assert_eq!(rendered(sql).unwrap(), [expected]);
        }
        assert!(rendered("SELECT ARRAY[1, :b]").unwrap_err().contains(":b is not declared"));
    }

    #[test]
    fn mysql_has_its_own_quotes_and_comments() {
        let quoted = r#"SELECT 'it\'s :a;', "\":a;", '\\', `:a;\`, /* /* :a; */ 1 # it's :a;"#;
        assert_eq!(rendered_in(Syntax::MySql, quoted).unwrap(), [quoted]);
        let code =
            rendered_in(Syntax::MySql, "# one\nSELECT 1--:a, $a$, @b:=:é /* /* */; -- it's\nSELECT $1 /* */");
        assert_eq!(code.unwrap(), ["SELECT 1--<0>, $a$, @b:=<1> /* /* */", "SELECT $1 /* */"]);
        for sql in ["/*!50000 DROP TABLE t */", "/*M! COMMIT */", "TRUNCATE t", "LOCK TABLES t WRITE"] {
            assert!(
                rendered_in(Syntax::MySql, sql).unwrap_err().contains("run in the inbox transaction"),
                "{sql}"
            );
        }
    }

    #[test]
    fn error_names_its_line() {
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
        fn only_parameters_are_replaced(rest in r#"[ aEé:$'"\\/*\n1#`!-]{0,16}"#, is_mysql: bool) {
            let sql = format!("SELECT {rest}");
            if let Ok(statements) = rendered_in(if is_mysql { Syntax::MySql } else { Syntax::Standard }, &sql) {
                prop_assert_eq!(statements.concat().replace("<0>", ":a").replace("<1>", ":é"), sql);
            }
        }
    }
}
