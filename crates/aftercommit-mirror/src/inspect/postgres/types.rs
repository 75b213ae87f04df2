//! Which of PostgreSQL's types and values Debezium publishes exactly. A test checks this against the connector.

use aftercommit::core::Finding;
use aftercommit::sql::sqlx;

use crate::inspect::{EXCLUDE, Inexact, Inspection, column_place};
use crate::pair::{Pair, is_restated};
use crate::table::{Column, Kind};
use crate::target::reader::Reader;

/// The types of [`Kind::Other`] that arrive as the text that PostgreSQL prints, also in an array.
const STRINGS: &str =
    "oid uuid inet cidr macaddr macaddr8 int4range int8range numrange tsrange tstzrange daterange";

/// Those that do so only outside an array.
const SCALAR_STRINGS: &str = "xml ltree tsvector";

/// The arrays that the connector omits or cannot convert.
const UNPUBLISHED_ARRAYS: &str = "money name interval bit xml point";

/// The arrays that have a placeholder for an unchanged large value, by their declared types.
const ARRAYS_WITH_PLACEHOLDER: [&str; 10] = [
    "text[]",
    "character varying[]",
    "bpchar[]",
    "json[]",
    "jsonb[]",
    "bytea[]",
    "integer[]",
    "bigint[]",
    "date[]",
    "uuid[]",
];

/// The other types without one.
const LARGE_STRUCTURES: &str = "vector halfvec sparsevec geometry geography path polygon bit";

/// Whether a column is declared with several dimensions, and whether its type or that of its elements is an enum.
const COLUMNS: &str = "SELECT attname::text, (greatest(attndims, y.typndims) > 1)::text, \
    EXISTS (SELECT FROM pg_enum WHERE enumtypid IN (y.oid, y.typelem, y.typbasetype))::text \
    FROM pg_attribute JOIN pg_type AS y ON y.oid = atttypid WHERE attrelid = $1::regclass AND attnum > 0";

/// Unless `$2` is true, it returns only those without any usable identity, whose updates a publication would make fail.
const WITHOUT_FULL_IDENTITY: &str = "SELECT c.oid::regclass::text FROM pg_class AS c WHERE relreplident <> 'f' \
    AND (c.oid = $1::regclass OR c.oid IN (SELECT relid FROM pg_partition_tree($1::regclass))) \
    AND ($2::boolean OR NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate \
        AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))) ORDER BY c.oid";

fn lacks_placeholder(column: &Column) -> bool {
    if column.is_array {
        !ARRAYS_WITH_PLACEHOLDER.contains(&column.cast.as_str())
    } else {
        column.is_one_of(LARGE_STRUCTURES)
    }
}

/// The statements that give the table the replica identity that it needs. With a full one, each update has the large values.
pub(crate) async fn full_identity(reader: &dyn Reader, pair: &Pair<'_>) -> Result<Vec<String>, sqlx::Error> {
    let has_large_values = pair.columns().any(|(column, _)| lacks_placeholder(column)).to_string();
    let tables = reader
        .query(WITHOUT_FULL_IDENTITY, &[&pair.original.table.quoted, &has_large_values])
        .await?
        .concat();
    Ok(tables.iter().map(|table| format!("ALTER TABLE {table} REPLICA IDENTITY FULL;")).collect())
}

pub(super) async fn findings(inspection: &Inspection<'_>) -> Result<Vec<Finding>, sqlx::Error> {
    let Inspection { reader, pair, .. } = *inspection;
    let catalogue = reader.query(COLUMNS, &[&pair.original.table.quoted]).await?;
    let statements = full_identity(reader, pair).await?.join(" ");
    let mut findings = Vec::new();
    let mut sampled = Vec::new();
    for (column, copy) in pair.columns().filter(|(_, copy)| !copy.is_some_and(|it| it.is_generated)) {
        let has_flag = |n: usize| catalogue.iter().any(|row| row[0] == column.name && row[n] == "true");
        let is_nested = has_flag(1);
        let is_enum = has_flag(2);
        let mut risk =
            |what: &str, fix: &str| findings.push(Finding::risk(column_place(pair, column), what, fix));
        if column.is_generated {
            risk(
                "it is generated, so only snapshots have it and its copy goes stale",
                "make the copy's column GENERATED ALWAYS AS the same expression, or add it to `exclude` in the config file",
            );
        } else if let Some(what) = refusal(column, is_nested) {
            risk(what, &format!("change its type, or {EXCLUDE}"));
            continue;
        }
        if lacks_placeholder(column) && !statements.is_empty() {
            let what =
                "when another column is updated, a large value of it arrives as NULL or stops the connector";
            risk(what, &format!("run {statements}"));
        }
        let is_string = column.is_one_of(STRINGS) || !column.is_array && column.is_one_of(SCALAR_STRINGS);
        let is_unknown = column.is_domain_array()
            || column.kind == Kind::Other && !is_string && !is_enum && !column.mentions(&["hstore"]);
        let has_type = |copy: &Column| {
            copy.type_name() == column.type_name() && copy.is_domain_array() == column.is_domain_array()
        };
        if is_unknown && copy.is_some_and(|copy| !has_type(copy) && !is_restated(column, copy)) {
            risk(
                "it arrives as bytes, which only a column of the same type reads",
                &format!("give the copy's column that type, or {EXCLUDE}"),
            );
        }
        let has_nullable_elements = !column.is_domain_array()
            && (column.kind != Kind::Other || is_string || column.mentions(&["hstore"]));
        sampled.extend(inexact_values(column, has_nullable_elements));
    }
    for column in pair.excluded_columns().filter(|it| lacks_placeholder(it)) {
        if inspection.connector.is_some_and(|it| it.publishes(pair, column)) {
            let what = "the mirror excludes it, but the connector still converts it, and some values of its type stop the connector";
            findings.push(Finding::risk(
                column_place(pair, column),
                what,
                "add it to the connector's column.exclude.list",
            ));
        }
    }
    findings.extend(inspection.sample(&sampled).await?);
    Ok(findings)
}

/// Why no ordinary value of the column is published exactly.
fn refusal(column: &Column, is_nested: bool) -> Option<&'static str> {
    let is_array_of = |name| column.is_array && column.family == name;
    Some(match column.kind {
        _ if is_nested => "it has several dimensions, and the connector publishes each inner array as NULL",
        Kind::Other if column.family == "time" => {
            "the connector converts a time with a zone to UTC, which loses its offset"
        }
        _ if is_array_of("time") => "the connector cuts the times in an array to milliseconds",
        _ if column.is_array && column.is_one_of(UNPUBLISHED_ARRAYS) => {
            "the connector does not publish an array of this type"
        }
        Kind::Bits { length: None } => "the connector omits the length of a varying bit string",
        _ => return None,
    })
}

fn inexact_values(column: &Column, has_nullable_elements: bool) -> Vec<Inexact<'_>> {
    let name = &column.quoted;
    let any = |test: &str| format!("EXISTS (SELECT FROM unnest({name}) AS e WHERE {test})");
    let mut kinds = Vec::new();
    let mut add = |condition, what| kinds.push(Inexact { column, condition, what });
    if !column.is_array {
        if column.kind == Kind::Date {
            let condition = format!(
                "isfinite({name}) AND {name} < '0001-01-01' OR {name} BETWEEN '1582-10-05' AND '1582-10-14'"
            );
            add(
                condition,
                "dates that a snapshot changes, because the connector reads them in the Julian calendar",
            );
        }
        return kinds;
    }
    let shape = format!("array_ndims({name}) > 1 OR array_lower({name}, 1) <> 1");
    add(
        shape,
        "arrays with several dimensions or another lower bound than 1, which the connector does not keep",
    );
    if !has_nullable_elements {
        add(format!("to_jsonb({name}) @> '[null]'"), "arrays with a NULL element, which stop the connector");
    }
    match column.kind {
        Kind::Decimal { .. } => add(
            any("e::text IN ('NaN', 'Infinity', '-Infinity')"),
            "arrays with NaN or infinity, which stop the connector",
        ),
        Kind::Date | Kind::Timestamp { .. } | Kind::Instant { .. } => {
            add(
                any("isfinite(e) AND e < '1582-10-15'"),
                "arrays with dates before the Gregorian calendar, which the connector changes",
            );
        }
        _ => {}
    }
    kinds
}
