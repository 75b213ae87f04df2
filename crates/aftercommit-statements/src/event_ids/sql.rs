//! The SQL that is added to an insert into the outbox.
//!
//! The id of a query's row is a version 8 UUID. It is the hash of the derived parameter, the row's [`IDENTITY`], and its ordinal among
//! the rows with the same one. Those are counted in the order of their payloads, so that another query plan gives the same ids.

use aftercommit::outbox::driver::CONTENT_COLUMNS;

use super::IDENTITY;
use super::target::{Target, is};
use crate::syntax::Syntax;

/// Follows the query.
pub(super) const POSTGRES_END: &str =
    ")) AS aftercommit_query) AS aftercommit_numbered ORDER BY aftercommit_position";

/// Without a limit, the server ignores the order of a subquery.
pub(super) const MYSQL_KEEP_ORDER: &str = " LIMIT 18446744073709551615 ";

/// The text around the derived parameter.
pub(super) struct Select {
    pub(super) before_id: String,
    pub(super) after_id: String,
}

/// The clause that keeps a stored event with the same content. It counts as a row, as it did on the first run.
///
/// For other content it sets an empty id, which violates a check. NULL would count as an invalid value, so a sequence that another
/// transaction has taken would not be retried: MySQL applies the clause to every unique key.
pub(super) fn on_repeat(target: &Target<'_>, syntax: Syntax) -> String {
    let table = target.table;
    let is_equal = |column: &str| match syntax {
        Syntax::MySql => format!("{table}.{column} <=> VALUES({column})"),
        Syntax::Standard | Syntax::Sqlite => {
            format!("{table}.{column} IS NOT DISTINCT FROM excluded.{column}")
        }
    };
    let sequence = (!target.is_scheduled).then_some("sequence");
    let conditions: Vec<String> = CONTENT_COLUMNS.into_iter().chain(sequence).map(is_equal).collect();
    let clause = match syntax {
        Syntax::MySql => "ON DUPLICATE KEY UPDATE",
        Syntax::Standard | Syntax::Sqlite => "ON CONFLICT (event_id) DO UPDATE SET",
    };
    format!(" {clause} event_id = CASE WHEN {} THEN {table}.event_id ELSE '' END", conditions.join(" AND "))
}

/// Precedes the query.
///
/// In a subquery, a literal or parameter would be text. The union with an empty row gives it the type of its column, as the INSERT did.
/// JSON is cast instead, because `json` and `jsonb` have no common type.
pub(super) fn postgres_select(target: &Target<'_>) -> Select {
    let mut values = Vec::new();
    let mut nulls = Vec::new();
    for (index, column) in target.columns.iter().enumerate() {
        let name = alias(index);
        let cast = match column.to_ascii_lowercase().as_str() {
            "payload" | "partition_key" => "::bytea",
            "sequence" => "::bigint",
            "occurred_at" | "not_before" | "next_attempt_at" => "::timestamptz",
            _ => "",
        };
        nulls.push(format!("NULL{cast} AS {name}"));
        values.push(if is(column, &["headers", "native"]) { format!("{name}::json") } else { name });
    }
    let identity = format!("ROW({})::text", aliases(target, &IDENTITY).join(", "));
    let payload = aliases(target, &["payload"]).pop();
    Select {
        before_id: format!(" SELECT {}, overlay(overlay(left(encode(sha256(convert_to(", values.join(", ")),
        after_id: format!(
            " || {identity} || {}, 'UTF8')), 'hex'), 32) PLACING '8' FROM 13) PLACING '8' FROM 17)::uuid::text \
             FROM (SELECT *, row_number() OVER () AS aftercommit_position FROM (SELECT {} WHERE false UNION ALL (",
            ordinal(&identity, payload),
            nulls.join(", ")
        ),
    }
}

/// Precedes the query. MariaDB cannot name the columns of a derived table.
pub(super) fn mysql_start(target: &Target<'_>) -> String {
    format!(" WITH aftercommit_query ({}) AS (", all_aliases(target))
}

/// Follows the query.
///
/// A large payload would exceed the server's sort buffer, both as a sort key and as JSON. So it is sorted by its hash, and read as bytes.
pub(super) fn mysql_select(target: &Target<'_>) -> Select {
    let as_hex = |name: &String| format!("coalesce(hex(CAST({name} AS BINARY)), '-')");
    let parts: Vec<String> = aliases(target, &IDENTITY).iter().map(as_hex).collect();
    let identity = format!("sha2(concat_ws(',', {}), 256)", parts.join(", "));
    let payload = aliases(target, &["payload"]).pop().map(|name| format!("sha2({name}, 256)"));
    let mut numbered = Vec::new();
    for (index, column) in target.columns.iter().enumerate() {
        let name = alias(index);
        numbered.push(if is(column, &["payload"]) {
            format!("CAST({name} AS BINARY) AS {name}")
        } else {
            name
        });
    }
    Select {
        before_id: format!(") SELECT {}, insert(insert(insert(insert(left(sha2(concat(", all_aliases(target)),
        after_id: format!(
            ", {identity}, {}), 256), 32), 21, 0, '-'), 17, 1, '-8'), 13, 1, '-8'), 9, 0, '-') \
             FROM (SELECT {}, row_number() OVER () AS aftercommit_position FROM aftercommit_query) \
             AS aftercommit_numbered ORDER BY aftercommit_position",
            ordinal(&identity, payload),
            numbered.join(", ")
        ),
    }
}

fn ordinal(identity: &str, payload: Option<String>) -> String {
    let by_payload = payload.map(|expression| expression + ", ").unwrap_or_default();
    format!("row_number() OVER (PARTITION BY {identity} ORDER BY {by_payload}aftercommit_position)")
}

/// The query's name for a column. The table's own would be ambiguous in MySQL's clause for duplicates.
fn alias(index: usize) -> String {
    format!("aftercommit_column_{index}")
}

/// The aliases of those of these columns that the insert has.
fn aliases(target: &Target<'_>, names: &[&str]) -> Vec<String> {
    let index = |name: &&str| target.columns.iter().position(|column| column.eq_ignore_ascii_case(name));
    names.iter().filter_map(index).map(alias).collect()
}

fn all_aliases(target: &Target<'_>) -> String {
    let all: Vec<String> = (0..target.columns.len()).map(alias).collect();
    all.join(", ")
}
