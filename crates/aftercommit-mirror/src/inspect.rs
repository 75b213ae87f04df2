//! `mirror check`: finds what would make a copy differ, stop the connector or retain WAL, before any event shows it.

mod connector;
mod copy;
mod mysql;
mod postgres;
pub mod setup;

use aftercommit::core::Finding;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;

pub use self::connector::Connector;
use super::pair::{Databases, Pair, READ_ADVICE};
use super::table::Column;
use super::target::reader::Reader;

/// The rows that are searched for values that Debezium changes.
const SAMPLE_ROWS: usize = 10_000;

const EXCLUDE: &str = "add it to the connector's column.exclude.list and to `exclude` in the config file";

/// A query that returns one name for each object with a problem. That name replaces `{}` in the texts, and the table's `{table}`.
struct Rule {
    sql: &'static str,
    level: fn(String, String, String) -> Finding,
    what: &'static str,
    fix: &'static str,
}

/// A kind of value that a column's type allows, but that Debezium does not publish exactly.
struct Inexact<'a> {
    column: &'a Column,
    /// It is true for such a value.
    condition: String,
    what: &'static str,
}

struct Inspection<'a> {
    reader: &'a dyn Reader,
    pair: &'a Pair<'a>,
    connector: Option<&'a Connector>,
}

/// The findings about one mirror, by where they are fixed.
#[derive(Debug)]
pub struct Findings {
    /// The original's table. Those of the first mirror include its server.
    pub original: Vec<Finding>,
    /// The copy's table.
    pub copy: Vec<Finding>,
    /// The connector's settings.
    pub connector: Vec<Finding>,
}

/// Inspects the definition of each original and copy, and the connector's settings.
///
/// # Errors
///
/// If a database cannot be read.
///
/// # Cancel safety
///
/// Cancel safe: it only reads.
pub async fn inspect(
    databases: &Databases,
    pairs: &[Pair<'_>],
    connector: Option<&Connector>,
) -> Result<Vec<Findings>, CommandError> {
    let reader = databases.original.database.reader();
    let is_postgres = databases.original.kind == DatabaseKind::Postgres;
    let mut all = Vec::new();
    for pair in pairs {
        let inspection = Inspection { reader: &*reader, pair, connector };
        let mismatch = pair.key_mismatch().map(|(what, fix)| Finding::refuse(inspection.place(), what, fix));
        let mut original = Vec::from_iter(mismatch);
        if all.is_empty() {
            let rules: &[Rule] = if is_postgres { &postgres::SERVER } else { &mysql::SERVER };
            original.extend(inspection.apply("the original's server", rules, &[]).await.map_err(failed)?);
        }
        let table = if is_postgres {
            postgres::findings(&inspection).await
        } else {
            mysql::findings(&inspection).await
        };
        original.extend(table.map_err(failed)?);
        let copy = copy::findings(&databases.copy, pair).await?;
        let connector = connector.map_or_else(|| vec![connector::unchecked()], |it| it.findings(pair));
        all.push(Findings { original, copy, connector });
    }
    Ok(all)
}

fn failed(error: sqlx::Error) -> CommandError {
    CommandError::context_or("failed to inspect the original", READ_ADVICE)(error)
}

fn column_place(pair: &Pair<'_>, column: &Column) -> String {
    format!("column {}.{}", pair.original.table.quoted, column.quoted)
}

impl Inspection<'_> {
    fn place(&self) -> String {
        format!("table {}", self.pair.original.table.quoted)
    }

    async fn apply(
        &self,
        place: &str,
        rules: &[Rule],
        parameters: &[&str],
    ) -> Result<Vec<Finding>, sqlx::Error> {
        let mut findings = Vec::new();
        for Rule { sql, level, what, fix } in rules {
            for name in self.reader.query(sql, parameters).await?.concat() {
                let fill = |text: &str| {
                    text.replace("{table}", &self.pair.original.table.quoted).replace("{}", &name)
                };
                findings.push(level(place.to_owned(), fill(what), fill(fix)));
            }
        }
        Ok(findings)
    }

    /// Names the columns that have such values in the first rows. Only a comparison reads them all.
    async fn sample(&self, kinds: &[Inexact<'_>]) -> Result<Vec<Finding>, sqlx::Error> {
        if kinds.is_empty() {
            return Ok(Vec::new());
        }
        let tests = Vec::from_iter(
            kinds.iter().map(|it| format!("max(CASE WHEN {} THEN 'found' END)", it.condition)),
        );
        let mut columns = Vec::from_iter(kinds.iter().map(|it| it.column.quoted.as_str()));
        columns.dedup();
        let table = &self.pair.original.table.quoted;
        let sql = format!(
            "SELECT {} FROM (SELECT {} FROM {table} LIMIT {SAMPLE_ROWS}) AS t",
            tests.join(", "),
            columns.join(", ")
        );
        let found = self.reader.query(&sql, &[]).await?.concat();
        let found = kinds.iter().zip(found).filter(|(_, found)| !found.is_empty());
        let finding = |(Inexact { column, condition, what }, _): (&Inexact<'_>, _)| {
            let fix = format!("change the values for which {condition}, or {EXCLUDE}");
            Finding::risk(column_place(self.pair, column), format!("it has {what}"), fix)
        };
        Ok(found.map(finding).collect())
    }
}
