//! Gives the events that a statement inserts the same ids whenever its message runs again, as after a restore.
//!
//! An INSERT without `event_id` gets that column and a parameter for it. No line is added, so errors keep their line numbers. Other
//! systems deduplicate by these ids across upgrades, so **what they are derived from may never change**.

mod sql;
mod target;
#[cfg(feature = "_database")]
pub(crate) mod values;

use aftercommit_diagnostics::command::CommandError;

use self::target::{Target, is, position};
use crate::insert::items;
use crate::statement::{Part, Statement};
use crate::syntax::Syntax;

/// The columns that distinguish a message's events.
const IDENTITY: [&str; 4] = ["destination", "routing_key", "event_type", "aggregate_id"];

/// Without one of these words, a query of SQLite returns at most one row.
const SEVERAL_ROWS: [&str; 5] = ["FROM", "VALUES", "UNION", "INTERSECT", "EXCEPT"];

/// What ends the list of a SELECT.
const AFTER_LIST: [&str; 7] = ["FROM", "WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "UNION"];

/// The advice for a statement that cannot be rewritten.
pub(crate) const SET_ID: &str = "set event_id to a value that is the same on each run and differs for each event, such as \
    concat('CONSUMER:NAME:', :id, ':', ROW_KEY) with params.id.text = \"id\"";

/// A parameter for the id of one row of VALUES, or from which a query's ids are computed.
#[derive(Clone, Debug)]
pub(crate) struct EventId {
    /// Its index, which follows those of the route's own.
    pub(crate) parameter: usize,
    /// The expressions for the [`IDENTITY`], without their layout and comments.
    identity: [String; 4],
    pub(crate) is_for_query: bool,
}

/// Rewrites a route's inserts into the outbox that set no `event_id`. `names` are the route's parameters.
///
/// # Errors
///
/// If the ids of such an insert cannot be derived.
pub fn derive_event_ids(
    statements: &mut [Statement],
    names: &[&str],
    syntax: Syntax,
) -> Result<(), CommandError> {
    let mut first_parameter = names.len();
    for statement in statements {
        let sql = statement.render(|occurrence| format!(":{}", names[statement.parameters[occurrence]]));
        let tokens = syntax.tokens(&sql);
        let mut rewrite = Rewrite { sql: &sql, syntax, first_parameter, edits: Vec::new(), ids: Vec::new() };
        let added = Target::find_all(&tokens).and_then(|all| all.iter().try_for_each(|it| rewrite.add(it)));
        added.map_err(|cause| {
            statement.at.error(format!(
                "its events would get new ids if the message ran again after a restore, because {cause}; {SET_ID}"
            ))
        })?;
        // From the end, so that the other offsets stay valid.
        rewrite.edits.sort_by_key(|edit| edit.offset);
        for edit in rewrite.edits.iter().rev() {
            statement.insert(edit.offset, &edit.part, names);
        }
        first_parameter += rewrite.ids.len();
        statement.event_ids = rewrite.ids;
    }
    Ok(())
}

struct Edit {
    offset: usize,
    part: Part,
}

/// The additions to one statement.
struct Rewrite<'a> {
    sql: &'a str,
    syntax: Syntax,
    first_parameter: usize,
    edits: Vec<Edit>,
    ids: Vec<EventId>,
}

impl Rewrite<'_> {
    fn add(&mut self, target: &Target<'_>) -> Result<(), &'static str> {
        // The database reports an insert without values.
        let Some(last) = target.source.last() else { return Ok(()) };
        self.text(self.start(target.columns_end), ", event_id");
        match target.rows() {
            Some(rows) => {
                for row in rows {
                    let offset = self.start(row[row.len() - 1]);
                    self.text(offset, ", ");
                    self.id(offset, identity(target, row), false);
                }
            }
            None if self.syntax == Syntax::Sqlite => self.add_to_single_row(target)?,
            None => self.wrap_query(target, self.end(last)),
        }
        if !target.has_conflict_rule {
            self.text(self.end(last), &sql::on_repeat(target, self.syntax));
        }
        Ok(())
    }

    fn add_to_single_row(&mut self, target: &Target<'_>) -> Result<(), &'static str> {
        let has_one_row = position(target.source, &SEVERAL_ROWS).is_none();
        let list = select_list(target.source);
        let Some(last) = list.last().filter(|_| has_one_row) else {
            return Err("SQLite has no hash function to derive one for each row of a query");
        };
        self.text(self.end(last), ", ");
        self.id(self.end(last), identity(target, list), true);
        Ok(())
    }

    /// Selects from the query, so that its expressions still run once, and its rows keep their order.
    fn wrap_query(&mut self, target: &Target<'_>, end: usize) {
        let query = target.source;
        let start = self.start(query[0]);
        let identity = identity(target, select_list(query));
        if self.syntax != Syntax::MySql {
            let select = sql::postgres_select(target);
            self.text(start, &select.before_id);
            self.id(start, identity, true);
            self.text(start, &select.after_id);
            self.text(end, sql::POSTGRES_END);
            return;
        }
        self.text(start, &sql::mysql_start(target));
        let is_ordered_without_limit =
            position(query, &["ORDER"]).is_some() && position(query, &["LIMIT"]).is_none();
        if is_ordered_without_limit {
            let lock = position(query, &["FOR", "LOCK"]);
            self.text(lock.map_or(end, |index| self.start(query[index])), sql::MYSQL_KEEP_ORDER);
        }
        let select = sql::mysql_select(target);
        self.text(end, &select.before_id);
        self.id(end, identity, true);
        self.text(end, &select.after_id);
    }

    fn text(&mut self, offset: usize, text: &str) {
        self.edits.push(Edit { offset, part: Part::Text(text.to_owned()) });
    }

    fn id(&mut self, offset: usize, identity: [String; 4], is_for_query: bool) {
        let parameter = self.first_parameter + self.ids.len();
        self.ids.push(EventId { parameter, identity, is_for_query });
        self.edits.push(Edit { offset, part: Part::Parameter(parameter) });
    }

    /// The offset of one of the statement's tokens.
    fn start(&self, token: &str) -> usize {
        token.as_ptr().addr() - self.sql.as_ptr().addr()
    }

    fn end(&self, token: &str) -> usize {
        self.start(token) + token.len()
    }
}

/// The expressions of a query's first SELECT; empty if that is in parentheses.
fn select_list<'a>(query: &'a [&'a str]) -> &'a [&'a str] {
    let Some(select) = position(query, &["SELECT"]) else { return &[] };
    let rest = &query[select + 1..];
    &rest[..position(rest, &AFTER_LIST).unwrap_or(rest.len())]
}

fn identity(target: &Target<'_>, row: &[&str]) -> [String; 4] {
    let expressions = items(row);
    IDENTITY.map(|name| {
        let index = target.columns.iter().position(|column| is(column, &[name]));
        index.and_then(|index| expressions.get(index)).map(|tokens| tokens.join(" ")).unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Location, parse};

    fn rewritten(sql: &str, syntax: Syntax) -> Result<Vec<Statement>, String> {
        let start = Location { file: "f".to_owned(), line: 1, key: "sql".to_owned() };
        let mut statements = parse(sql, &["a", "é"], &start, syntax).unwrap();
        derive_event_ids(&mut statements, &["a", "é"], syntax).map_err(|error| error.to_string())?;
        Ok(statements)
    }

    /// With each parameter's index, and without the content of the clause for a repeated event.
    fn rendered(sql: &str, syntax: Syntax) -> String {
        let render = |it: &Statement| it.render(|occurrence| format!("<{}>", it.parameters[occurrence]));
        let statements: Vec<String> = rewritten(sql, syntax).unwrap().iter().map(render).collect();
        let mut sql = statements.join("; ");
        while let Some(start) = sql.find(" ON CONFLICT (event_id)") {
            let length = sql[start..].find(" END").unwrap() + " END".len();
            sql.replace_range(start..start + length, " …");
        }
        sql
    }

    #[test]
    fn each_row_gets_a_parameter() {
        for (sql, expected) in [
            (
                "INSERT INTO s.x_outbox_events (destination) VALUES (f(:é, 1)),\n(:a) -- b\n; \
                 insert into \"outbox_scheduled\" (destination) values ('c') returning :a",
                "INSERT INTO s.x_outbox_events (destination, event_id) VALUES (f(<1>, 1), <2>),\n(<0>, <3>) … -- b\n; \
                 insert into \"outbox_scheduled\" (destination, event_id) values ('c', <4>) … returning <0>",
            ),
            (
                "WITH e AS (INSERT INTO outbox_events AS o (destination) VALUES (:a)) SELECT :é",
                "WITH e AS (INSERT INTO outbox_events AS o (destination, event_id) VALUES (<0>, <2>) …) SELECT <1>",
            ),
            (
                "INSERT INTO outbox_events (destination) VALUES ('b') ON CONFLICT DO NOTHING",
                "INSERT INTO outbox_events (destination, event_id) VALUES ('b', <2>) ON CONFLICT DO NOTHING",
            ),
            (
                "INSERT OR REPLACE INTO outbox_events (destination) SELECT :a WHERE :é",
                "INSERT OR REPLACE INTO outbox_events (destination, event_id) SELECT <0>, <2> WHERE <1>",
            ),
        ] {
            assert_eq!(rendered(sql, Syntax::Sqlite), expected);
        }
    }

    #[test]
    fn statement_with_its_own_ids_is_unchanged() {
        for sql in [
            "INSERT INTO outbox_events (destination, `EVENT_ID`) SELECT a, b FROM t",
            "INSERT INTO outbox_events SELECT * FROM t",
            "INSERT outbox_events SET event_id = 'a'",
            "INSERT INTO t (a) SELECT replace(event_type, 'b', 'c') FROM outbox_events",
            "MERGE INTO outbox_scheduled USING t ON true WHEN MATCHED THEN DELETE",
        ] {
            assert_eq!(rendered(sql, Syntax::MySql), sql);
        }
    }

    #[test]
    fn insert_without_a_way_to_derive_ids_is_refused() {
        for (sql, syntax) in [
            ("INSERT INTO outbox_events (destination) SELECT a FROM t", Syntax::Sqlite),
            ("INSERT outbox_events SET destination = 'a'", Syntax::MySql),
            (
                "MERGE INTO outbox_events USING t ON false WHEN NOT MATCHED THEN INSERT (destination) VALUES (a)",
                Syntax::Standard,
            ),
        ] {
            let error = rewritten(&format!("SELECT 1;\n{sql}"), syntax).unwrap_err();
            assert!(error.starts_with("f:2: sql: its events would get new ids"), "{error}");
            assert!(error.contains(SET_ID), "{error}");
        }
    }

    #[test]
    fn identity_has_neither_layout_nor_other_columns() {
        for sql in [
            "INSERT INTO outbox_events (destination, aggregate_id) VALUES ('b', f(:a))",
            "INSERT INTO outbox_events (aggregate_id, payload, destination) VALUES (f( /* c */ :a ), :é,\n'b')",
            "INSERT INTO outbox_events (destination, aggregate_id) SELECT 'b', f(:a) FROM t, u",
        ] {
            let statements = rewritten(sql, Syntax::Standard).unwrap();
            assert_eq!(statements[0].event_ids[0].identity, ["'b'", "", "", "f ( :a )"], "{sql}");
        }
    }
}
