//! Runs SQL on a connection and decodes its rows.

use sqlx::mysql::{MySqlConnection, MySqlRow};
use sqlx::{AssertSqlSafe, Column as _, Row as _, TypeInfo as _, ValueRef as _};

use crate::executor::{Row, Value};

/// Runs statements without parameters in one round trip, and concatenates their rows.
pub(super) async fn fetch(conn: &mut MySqlConnection, sql: String) -> Result<Vec<MySqlRow>, sqlx::Error> {
    sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(conn).await
}

/// Times become microseconds since 1970. Every other type but integers is returned as it was sent.
pub(super) fn decode(rows: Vec<MySqlRow>) -> Result<Vec<Row>, sqlx::Error> {
    let column = |row: &MySqlRow, index: usize| {
        let name = row.column(index).type_info().name();
        Ok(if row.try_get_raw(index)?.is_null() {
            Value::Int(None)
        } else if name.contains("INT") || name == "BOOLEAN" {
            Value::Int(Some(row.try_get_unchecked(index)?))
        } else if name == "DATETIME" {
            // A session that is not strict can write a date with a zero month or day.
            row.try_get_unchecked(index).map_or(Value::Int(None), Value::time)
        } else if name == "DOUBLE" {
            Value::text(row.try_get_unchecked::<f64, _>(index)?.to_string())
        } else {
            Value::Bytes(Some(row.try_get_unchecked::<Vec<u8>, _>(index)?.into()))
        })
    };
    rows.into_iter()
        .map(|row| (0..row.len()).map(|index| column(&row, index)).collect::<Result<_, _>>().map(Row))
        .collect()
}
