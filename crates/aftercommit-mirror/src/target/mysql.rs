//! The copy on MySQL and MariaDB. The rows are bound as one JSON array, so a statement does not depend on their number.

mod json_numbers;
mod reader;

use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::mysql::{MySqlArguments, MySqlRow};
use aftercommit::sql::sqlx::query::Query;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, MySqlConnection, Row as _};
use aftercommit_diagnostics::DatabaseKind::MySql;
use aftercommit_diagnostics::command::error_number;
use async_trait::async_trait;

use super::{Dependencies, Row, Rows, Savepoint, Target, list, names};
use crate::table::{Column, Kind, Table};

const TABLE: &str = "SELECT table_schema, table_name, \
    engine = 'InnoDB' OR engine IN (SELECT e.engine FROM information_schema.engines AS e WHERE savepoints = 'YES'), \
    @@max_allowed_packet FROM information_schema.tables WHERE table_schema = coalesce(?, database()) AND table_name = ?";

/// Each LIMIT in this file overrides `sql_select_limit`.
const COLUMNS: &str = "SELECT column_name, column_type, column_key = 'PRI', \
    is_nullable = 'YES' AND extra NOT LIKE '%auto_increment%', \
    is_nullable = 'NO' AND column_default IS NULL AND extra NOT LIKE '%auto_increment%', \
    coalesce(length(generation_expression), 0) > 0, collation_name, coalesce(column_default, 'NULL') <> 'NULL' \
    FROM information_schema.columns WHERE table_schema = ? AND table_name = ? ORDER BY ordinal_position LIMIT 4096";

const DEPENDENCIES: &str = "SELECT EXISTS (SELECT 1 FROM information_schema.referential_constraints \
    WHERE unique_constraint_schema = ? AND referenced_table_name = ?), \
    (SELECT min(constraint_name) FROM information_schema.referential_constraints \
    WHERE constraint_schema = ? AND table_name = ? \
    AND NOT (delete_rule IN ('NO ACTION', 'RESTRICT') AND update_rule IN ('NO ACTION', 'RESTRICT'))), \
    (SELECT min(trigger_name) FROM information_schema.triggers \
    WHERE event_object_schema = ? AND event_object_table = ? AND action_timing = 'BEFORE')";

const SETTINGS: [&str; 2] = ["sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO'", "sql_safe_updates = 0"];

/// Only an offset identifies every instant, and MariaDB reads none in a value.
const UTC: &str = "time_zone = '+00:00'";

/// JSON's escapes make a value up to six times as long.
const MAX_EXPANSION: usize = 7;
const PACKET_OVERHEAD: usize = 64;

/// MySQL refuses to lock a JSON_TABLE, and MariaDB has no OF.
const LOCK: &str = "FOR UPDATE /*!80000 OF t */";

const NO_SUCH_INDEX: u16 = 1176;

/// The errors of unique and foreign keys.
const CONFLICTS: [u16; 11] = [1022, 1062, 1169, 1216, 1217, 1451, 1452, 1586, 1761, 1762, 1859];

/// The errors of a missing database and a missing table.
const MISSING: [u16; 2] = [1049, 1146];

#[async_trait]
impl Target for MySqlInbox {
    async fn describe(db: &mut MySqlConnection, name: &str) -> Result<Table, sqlx::Error> {
        let found = find(db, name).await?.ok_or_else(|| {
            sqlx::Error::InvalidArgument(format!(
                "the table {name} does not exist, or this user has no privilege on it; create it, or grant access"
            ))
        })?;
        // This takes the metadata lock of a write.
        let table = definition(db, name, &found, "FOR UPDATE").await?;
        if found.try_get_unchecked::<Option<bool>, _>(2)? != Some(true) {
            return Err(sqlx::Error::InvalidArgument(format!(
                "{0} is not a table with transactions; run ALTER TABLE {0} ENGINE = InnoDB",
                table.quoted
            )));
        }
        Ok(table)
    }

    async fn dependencies(db: &mut MySqlConnection, table: &Table) -> Result<Dependencies, sqlx::Error> {
        let (schema, name) = &table.path;
        let query = (0..3).fold(sqlx::query(DEPENDENCIES), |query, _| query.bind(schema).bind(name));
        let row = query.fetch_one(db).await?;
        Ok(Dependencies {
            is_referenced: row.try_get_unchecked(0)?,
            cascading: row.try_get_unchecked(1)?,
            trigger: row.try_get_unchecked(2)?,
            has_deferrable_key: false,
        })
    }

    /// ON DUPLICATE KEY would update a row that any unique key matches, under that key's collation.
    async fn upsert(db: &mut MySqlConnection, table: &Table, rows: &Rows<'_>) -> Result<(), sqlx::Error> {
        json_numbers::check(db, rows).await?;
        let columns = &rows.columns;
        let values = list(columns, ", ", |n, column| Some(value(n, column)));
        let insert =
            format!("INTO {} ({}) SELECT {values} FROM {}", table.quoted, names(columns), source(columns));
        for chunk in chunks(table, rows) {
            // Locking an absent key could lock a gap. If the snapshot misses a row, its insert is a conflict.
            let (present, mut absent) = partition(db, table, columns, &chunk, "").await?;
            absent.extend(update(db, table, columns, &present).await?);
            if !absent.is_empty() {
                query("INSERT", &insert, columns).bind(json(table, &absent)?).execute(&mut *db).await?;
            }
        }
        Ok(())
    }

    async fn update(db: &mut MySqlConnection, table: &Table, rows: &Rows<'_>) -> Result<bool, sqlx::Error> {
        json_numbers::check(db, rows).await?;
        let mut all_exist = true;
        for chunk in chunks(table, rows) {
            all_exist &= update(db, table, &rows.columns, &chunk).await?.is_empty();
        }
        Ok(all_exist)
    }

    async fn delete(db: &mut MySqlConnection, table: &Table, keys: &Rows<'_>) -> Result<(), sqlx::Error> {
        let sql = format!("t FROM {}", join(table, &keys.columns));
        for chunk in chunks(table, keys) {
            query("DELETE", &sql, &keys.columns).bind(json(table, &chunk)?).execute(&mut *db).await?;
        }
        Ok(())
    }

    async fn delete_all(db: &mut MySqlConnection, table: &Table) -> Result<(), sqlx::Error> {
        query("DELETE", &format!("FROM {}", table.quoted), &[]).execute(db).await.map(drop)
    }

    async fn read(
        db: &mut MySqlConnection,
        table: &Table,
        key: &[String],
    ) -> Result<Option<Vec<Option<String>>>, sqlx::Error> {
        let (key, all) = (Rows::of_key(table, key), Vec::from_iter(&table.columns));
        let sql = format!("{} FROM {} {LOCK}", as_text(&all), join(table, &key.columns));
        let row = query("SELECT", &sql, &all).bind(json(table, &key.values)?).fetch_optional(db).await?;
        row.map(|row| all.iter().enumerate().map(|(n, column)| text(&row, n, column)).collect()).transpose()
    }

    async fn savepoint(db: &mut MySqlConnection, action: Savepoint) -> Result<(), sqlx::Error> {
        sqlx::raw_sql(action.sql()).execute(db).await.map(drop)
    }

    fn is_conflict(error: &sqlx::Error) -> bool {
        error_number(error).is_some_and(|number| CONFLICTS.contains(&number))
    }

    fn is_missing_table(error: &sqlx::Error) -> bool {
        error_number(error).is_some_and(|number| MISSING.contains(&number))
    }
}

/// The name is first taken literally, and then as SQL.
async fn find(db: &mut MySqlConnection, name: &str) -> Result<Option<MySqlRow>, sqlx::Error> {
    let unquote = |part: &str| {
        let inner = part.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
        inner.map_or_else(|| part.to_owned(), |inner| inner.replace("``", "`"))
    };
    let dot = name.match_indices('.').find(|(at, _)| name[..*at].matches('`').count().is_multiple_of(2));
    let parsed = match dot {
        Some((at, _)) => (Some(unquote(&name[..at])), unquote(&name[at + 1..])),
        None => (None, unquote(name)),
    };
    for (schema, table) in [(None, name.to_owned()), parsed] {
        if let Some(row) = sqlx::query(TABLE).bind(schema).bind(table).fetch_optional(&mut *db).await? {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// `found` is from [`find`].
async fn definition(
    db: &mut MySqlConnection,
    name: &str,
    found: &MySqlRow,
    lock: &str,
) -> Result<Table, sqlx::Error> {
    let path: (String, String) = (found.try_get_unchecked(0)?, found.try_get_unchecked(1)?);
    let mut quoted = MySql.quote(&path.1);
    if name != path.1 {
        quoted = format!("{}.{quoted}", MySql.quote(&path.0));
    }
    // Without a primary key, the catalogue reports a unique key as one.
    let probe = format!("SELECT 1 FROM {quoted} FORCE INDEX (PRIMARY) LIMIT 0 {lock}");
    let has_key = match sqlx::raw_sql(AssertSqlSafe(probe)).execute(&mut *db).await {
        Err(error) if error_number(&error) == Some(NO_SUCH_INDEX) => false,
        other => other.map(|_| true)?,
    };
    let rows = sqlx::query(COLUMNS).bind(&path.0).bind(&path.1).fetch_all(db).await?;
    let columns = rows.iter().map(|row| column(row, has_key)).collect::<Result<_, _>>()?;
    let max_bytes = (found.try_get_unchecked::<u64, _>(3)? as usize).saturating_sub(PACKET_OVERHEAD);
    Ok(Table { path, max_bytes, ..Table::new(MySql, quoted, columns) })
}

/// The expressions from which [`text`] reads these columns.
fn as_text(columns: &[&Column]) -> String {
    list(columns, ", ", |_, Column { quoted, kind, .. }| {
        Some(match kind {
            Kind::Bytes => format!("concat(x'5c78', lower(hex(t.{quoted})))"),
            Kind::Bits { .. } => format!("bin(t.{quoted} + 0)"),
            // The server rounds these when it converts them to text.
            Kind::Float | Kind::Double => format!("CAST(t.{quoted} AS double)"),
            _ => format!("CONVERT(t.{quoted} USING utf8mb4)"),
        })
    })
}

fn text(row: &MySqlRow, n: usize, column: &Column) -> Result<Option<String>, sqlx::Error> {
    match column.kind {
        Kind::Float | Kind::Double => Ok(row.try_get::<Option<f64>, _>(n)?.map(|it| format!("{it:?}"))),
        _ => row.try_get_unchecked(n),
    }
}

/// Types are unchecked because some versions report the catalogue's text as binary.
fn column(row: &MySqlRow, has_key: bool) -> Result<Column, sqlx::Error> {
    let flag = |n: usize| row.try_get_unchecked::<bool, _>(n);
    Ok(Column {
        is_key: has_key && flag(2)?,
        is_nullable: flag(3)?,
        is_required: flag(4)? && !flag(5)?,
        is_generated: flag(5)?,
        collation: row.try_get_unchecked(6)?,
        has_default: flag(7)?,
        ..Column::new(MySql, row.try_get_unchecked(0)?, row.try_get_unchecked(1)?)
    })
}

fn chunks<'a>(table: &Table, rows: &'a Rows<'a>) -> Vec<Vec<&'a Row<'a>>> {
    rows.chunks(usize::MAX, table.max_bytes / MAX_EXPANSION).into_iter().map(Vec::from_iter).collect()
}

/// Returns the rows that do not exist.
async fn update<'a>(
    db: &mut MySqlConnection,
    table: &Table,
    columns: &[&Column],
    rows: &[&'a Row<'a>],
) -> Result<Vec<&'a Row<'a>>, sqlx::Error> {
    let set =
        list(columns, ", ", |n, it| (!it.is_key).then(|| format!("t.{} = {}", it.quoted, value(n, it))));
    let mut updated = 0;
    if !set.is_empty() && !rows.is_empty() {
        let sql = format!("{} SET {set}", join(table, columns));
        updated =
            query("UPDATE", &sql, columns).bind(json(table, rows)?).execute(&mut *db).await?.rows_affected();
    }
    if updated == rows.len() as u64 {
        return Ok(Vec::new());
    }
    // Depending on the connection, the count omits unchanged rows.
    Ok(partition(db, table, columns, rows, LOCK).await?.1)
}

/// Returns the rows that exist, and the others.
async fn partition<'a>(
    db: &mut MySqlConnection,
    table: &Table,
    columns: &[&Column],
    rows: &[&'a Row<'a>],
    lock: &str,
) -> Result<(Vec<&'a Row<'a>>, Vec<&'a Row<'a>>), sqlx::Error> {
    let places = Vec::from_iter((0..columns.len()).filter(|n| columns[*n].is_key));
    let key = Vec::from_iter(places.iter().map(|n| columns[*n]));
    let keys = Vec::from_iter(rows.iter().map(|row| Vec::from_iter(places.iter().map(|n| row[*n]))));
    let sql = format!("v.n FROM {} LIMIT {} {lock}", join(table, &key), u32::MAX);
    let found = query("SELECT", &sql, &key).bind(json(table, &keys)?).fetch_all(db).await?;
    let (mut present, mut absent) = (Vec::new(), Vec::from_iter(rows.iter().copied().map(Some)));
    for row in found {
        let n = row.try_get_unchecked::<u32, _>(0)? as usize;
        present.extend(absent.get_mut(n - 1).and_then(Option::take));
    }
    Ok((present, absent.into_iter().flatten().collect()))
}

/// A statement with its own settings, which leave the session's unchanged. Each server ignores the other's comment.
fn query(verb: &str, rest: &str, columns: &[&Column]) -> Query<'static, sqlx::MySql, MySqlArguments> {
    let has_instant = columns.iter().any(|column| matches!(column.kind, Kind::Instant { .. }));
    let settings = Vec::from_iter(SETTINGS.into_iter().chain(has_instant.then_some(UTC)));
    let (mariadb, mysql) = (settings.join(", "), settings.join(") SET_VAR("));
    sqlx::query(AssertSqlSafe(format!(
        "/*M! SET STATEMENT {mariadb} FOR */ {verb} /*+ SET_VAR({mysql}) */ {rest}"
    )))
}

/// The server would close the connection on a packet that is too large.
fn json(table: &Table, rows: &[impl serde::Serialize]) -> Result<String, sqlx::Error> {
    let json = serde_json::to_string(rows).map_err(|error| sqlx::Error::Encode(error.into()))?;
    if json.len() > table.max_bytes {
        return Err(sqlx::Error::InvalidArgument(format!(
            "a row needs a packet of {} bytes; raise the server's max_allowed_packet and restart the mirror, or exclude the \
             largest field",
            json.len() + PACKET_OVERHEAD
        )));
    }
    Ok(json)
}

fn source(columns: &[&Column]) -> String {
    let values = list(columns, ", ", |n, _| {
        Some(format!("c{n} longtext CHARACTER SET utf8mb4 PATH '$[{n}]' ERROR ON ERROR"))
    });
    format!("JSON_TABLE(?, '$[*]' COLUMNS (n FOR ORDINALITY, {values})) AS v")
}

fn value(n: usize, column: &Column) -> String {
    from_text(&format!("v.c{n}"), column)
}

fn from_text(text: &str, column: &Column) -> String {
    match column.kind {
        Kind::Bytes => format!("unhex(substring({text}, 3))"),
        Kind::Bits { .. } => format!("CAST(conv({text}, 2, 10) AS unsigned)"),
        // As an expression, it gets the checks of a literal, which a copy between columns may skip.
        _ => format!("concat({text})"),
    }
}

/// Like [`from_text`], for a comparison that uses the column's index. Text would be compared with a number as a double.
fn comparable(text: &str, column: &Column) -> String {
    let cast = match (column.kind, &column.collation) {
        (Kind::Integer, _) => "decimal(20)".to_owned(),
        (Kind::Decimal { scale }, _) => format!("decimal(65, {})", scale.unwrap_or(0)),
        (Kind::Date, _) => "date".to_owned(),
        (Kind::Time { .. }, _) => "time(6)".to_owned(),
        (Kind::Timestamp { .. } | Kind::Instant { .. }, _) => "datetime(6)".to_owned(),
        (_, Some(collation)) => {
            let charset = collation.split('_').next().unwrap_or_default();
            return format!("CONVERT({text} USING {charset}) COLLATE `{collation}`");
        }
        _ => return from_text(text, column),
    };
    format!("CAST({text} AS {cast})")
}

/// Looks up each row by the primary key. A scan, which is cheaper in a small table, would lock other lanes' rows.
fn join(table: &Table, columns: &[&Column]) -> String {
    let same_key = list(columns, " AND ", |n, column| {
        let name = column.is_key.then_some(&column.quoted)?;
        let equal = format!("t.{name} = {}", comparable(&format!("v.c{n}"), column));
        Some(match column.collation {
            Some(_) => format!("{equal} AND hex(CONVERT(t.{name} USING utf8mb4)) = hex(v.c{n})"),
            None => equal,
        })
    });
    format!("{} STRAIGHT_JOIN {} AS t FORCE INDEX (PRIMARY) ON {same_key}", source(columns), table.quoted)
}
