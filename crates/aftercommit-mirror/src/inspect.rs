//! `mirror check`: finds what would make a copy differ, stop the connector or retain WAL, before any event shows it.

mod connector;
mod copy;
mod mysql;
mod postgres;
pub(super) mod setup;

use aftercommit::core::Finding;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::DatabaseKind;

pub(super) use self::connector::Connector;
use super::pair::{Databases, Pair, READ_ADVICE, reader};
use super::table::Column;
use super::target::reader::Reader;
use crate::doctor::report::{Area, Report};
use crate::error::CliError;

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

pub(super) async fn run(
    databases: &Databases,
    pair: &Pair<'_>,
    connector: Option<&Connector>,
    report: &mut Report,
) -> Result<(), CliError> {
    let inspection = Inspection { reader: &*reader(&databases.original), pair, connector };
    let findings = match pair.original.table.database {
        DatabaseKind::Postgres => postgres::findings(&inspection).await,
        _ => mysql::findings(&inspection).await,
    };
    report.add(
        Area::Original,
        pair.key_mismatch().map(|(what, fix)| Finding::refuse(inspection.place(), what, fix)),
    );
    report.add(Area::Original, findings.map_err(failed)?);
    report.add(Area::Copy, copy::findings(&databases.copy, pair).await?);
    report
        .add(Area::Connector, connector.map_or_else(|| vec![connector::unchecked()], |it| it.findings(pair)));
    Ok(())
}

fn failed(error: sqlx::Error) -> CliError {
    CliError::context_or("failed to inspect the original", READ_ADVICE)(error)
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
