//! An original on MySQL or MariaDB.

use aftercommit::core::Finding;
use aftercommit::sql::sqlx;

use super::{Inexact, Inspection, Rule};
use crate::table::{Column, Kind};

/// MariaDB ignores the comments for MySQL 8, and MySQL those for MariaDB.
pub(super) const SERVER: [Rule; 6] = [
    Rule {
        sql: "SELECT '' FROM DUAL WHERE NOT @@global.log_bin",
        level: Finding::refuse,
        what: "the binary log is off, so the connector cannot read changes",
        fix: "set log_bin in the server's configuration, and restart it",
    },
    Rule {
        sql: "SELECT @@global.binlog_format FROM DUAL WHERE @@global.binlog_format <> 'ROW'",
        level: Finding::refuse,
        what: "binlog_format is {}, so the binary log lacks the changed rows",
        fix: "set binlog_format = ROW",
    },
    Rule {
        sql: "SELECT @@global.binlog_row_image FROM DUAL WHERE @@global.binlog_row_image <> 'FULL'",
        level: Finding::refuse,
        what: "binlog_row_image is {}, so the binary log lacks unchanged columns",
        fix: "set binlog_row_image = FULL",
    },
    Rule {
        sql: "SELECT '' FROM DUAL WHERE false /*!80000 OR @@global.binlog_row_value_options <> '' */",
        level: Finding::risk,
        what: "the binary log has partial updates of JSON values, which the connector skips",
        fix: "set binlog_row_value_options = ''",
    },
    Rule {
        sql: "SELECT '' FROM DUAL WHERE false /*M! OR @@global.log_bin_compress */",
        level: Finding::refuse,
        what: "the binary log is compressed, which the connector cannot read",
        fix: "set log_bin_compress = OFF",
    },
    Rule {
        sql: "SELECT '' FROM DUAL WHERE false /*!80000 OR @@global.gtid_mode <> 'ON' */",
        level: Finding::warn,
        what: "without GTIDs, the connector cannot follow a failover, and a truncation can be misplaced among several partitions",
        fix: "set gtid_mode = ON and enforce_gtid_consistency = ON",
    },
];

const TABLE: [Rule; 2] = [
    Rule {
        sql: "SELECT constraint_name FROM information_schema.referential_constraints WHERE constraint_schema = ? AND table_name = ? \
              AND NOT (delete_rule IN ('NO ACTION', 'RESTRICT') AND update_rule IN ('NO ACTION', 'RESTRICT'))",
        level: Finding::risk,
        what: "the binary log lacks the rows that the ON DELETE or ON UPDATE action of its foreign key {} changes",
        fix: "remove the action, and change those rows in the application",
    },
    Rule {
        sql: "SELECT column_name FROM information_schema.columns WHERE table_schema = ? AND table_name = ? AND extra LIKE '%INVISIBLE%'",
        level: Finding::risk,
        what: "its column {} is invisible, which stops the connector in an incremental snapshot",
        fix: "make the column visible",
    },
];

pub(super) async fn findings(inspection: &Inspection<'_>) -> Result<Vec<Finding>, sqlx::Error> {
    let original = &inspection.pair.original;
    let mut findings =
        inspection.apply(&inspection.place(), &TABLE, &[&original.schema, &original.name]).await?;
    let kinds = inspection.pair.columns().filter_map(|(column, _)| inexact_values(column));
    findings.extend(inspection.sample(&Vec::from_iter(kinds)).await?);
    Ok(findings)
}

fn inexact_values(column: &Column) -> Option<Inexact<'_>> {
    let name = &column.quoted;
    let (condition, what) = match column.kind {
        Kind::Date | Kind::Timestamp { .. } | Kind::Instant { .. } => (
            format!("CAST({name} AS char) RLIKE '-00|^1582-10-(0[5-9]|1[0-4])'"),
            "zero dates, or days that the Gregorian calendar skipped, which the connector replaces",
        ),
        Kind::Json => (
            format!("{name} <> CAST(CAST({name} AS char) AS json)"),
            "documents with times or binary values, which the connector writes in another notation",
        ),
        _ if column.family == "year" => (format!("{name} = 0"), "the year 0, which the connector replaces"),
        _ => return None,
    };
    Some(Inexact { column, condition, what })
}
