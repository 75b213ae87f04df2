//! The copy on SQLite. Each value is bound in its storage class, because SQLite's own conversion of text to a double is inexact.

mod reader;

use aftercommit::sql::SqliteInbox;
use aftercommit::sql::sqlx::query::Query;
use aftercommit::sql::sqlx::sqlite::{SqliteArguments, SqliteRow};
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Row as _, SqliteConnection, TypeInfo as _, ValueRef as _};
use aftercommit_diagnostics::DatabaseKind::Sqlite;
use aftercommit_diagnostics::command::error_code;
use async_trait::async_trait;

use super::{Dependencies, Row, Rows, Savepoint, Target, list, names};
use crate::encode::{BYTES, TEXT, hex, sqlite_text};
use crate::table::{Column, Kind, Table};

type Statement = Query<'static, sqlx::Sqlite, SqliteArguments>;

const MAX_PARAMETERS: usize = 32_766;

/// The name is first taken literally, and then as SQL.
const TABLE: &str = r#"SELECT name, sql LIKE '%conflict%' FROM sqlite_schema WHERE type = 'table'
    AND $1 COLLATE NOCASE IN (name, printf('"%w"', name), 'main.' || name, printf('main."%w"', name))
    ORDER BY length(name) DESC LIMIT 1"#;

/// In a strict table, ANY converts nothing, like a column without a type.
const COLUMNS: &str = r#"SELECT c.name,
    iif(lower(c.type) = 'any' AND (SELECT strict FROM pragma_table_list($1)), '', lower(c.type)),
    pk > 0, NOT "notnull" AND NOT pk, ("notnull" OR pk) AND dflt_value IS NULL AND NOT hidden, hidden > 0,
    (SELECT coll FROM pragma_index_list($1) AS i, pragma_index_xinfo(i.name) AS x WHERE pk AND origin = 'pk' AND x.cid = c.cid),
    coalesce(upper(dflt_value), 'NULL') <> 'NULL'
    FROM pragma_table_xinfo($1) AS c ORDER BY c.cid"#;

/// The catalogue has no names for foreign keys.
const DEPENDENCIES: &str = r#"SELECT EXISTS (SELECT 1 FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS k
    WHERE s.type = 'table' AND k."table" = $1 COLLATE NOCASE),
    (SELECT printf('(%s) REFERENCES %s', "from", "table") FROM pragma_foreign_key_list($1)
    WHERE on_delete NOT IN ('NO ACTION', 'RESTRICT') OR on_update NOT IN ('NO ACTION', 'RESTRICT')),
    (SELECT min(name) FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = $1 COLLATE NOCASE)"#;

/// The result codes CONSTRAINT_FOREIGNKEY, _PRIMARYKEY, _TRIGGER and _UNIQUE. A foreign key's RESTRICT is a trigger.
const CONFLICTS: [&str; 4] = ["787", "1555", "1811", "2067"];

/// SQLite has no narrower result code for a missing table. Locks and I/O errors have their own.
const SQLITE_ERROR: &str = "1";

#[async_trait]
impl Target for SqliteInbox {
    async fn describe(db: &mut SqliteConnection, name: &str) -> Result<Table, sqlx::Error> {
        let found: Option<(String, bool)> = sqlx::query_as(TABLE).bind(name).fetch_optional(&mut *db).await?;
        let (name, resolves_conflicts) = found.ok_or_else(|| {
            sqlx::Error::InvalidArgument(format!("the table {name} does not exist; create it"))
        })?;
        let rows = sqlx::query(COLUMNS).bind(&name).fetch_all(db).await?;
        let table =
            Table::new(Sqlite, Sqlite.quote(&name), rows.iter().map(column).collect::<Result<_, _>>()?);
        Ok(Table { path: (String::new(), name), resolves_conflicts, ..table })
    }

    async fn dependencies(db: &mut SqliteConnection, table: &Table) -> Result<Dependencies, sqlx::Error> {
        let (is_referenced, cascading, trigger) =
            sqlx::query_as(DEPENDENCIES).bind(&table.path.1).fetch_one(db).await?;
        Ok(Dependencies { is_referenced, cascading, trigger, has_deferrable_key: false })
    }

    /// ON CONFLICT would merge keys that differ in case, and check the defaults of omitted columns.
    async fn upsert(db: &mut SqliteConnection, table: &Table, rows: &Rows<'_>) -> Result<(), sqlx::Error> {
        let insert =
            format!("INSERT {} INTO {} ({}) SELECT *", or_abort(table), table.quoted, names(&rows.columns));
        update_or(db, table, rows, &insert).await.map(drop)
    }

    async fn update(db: &mut SqliteConnection, table: &Table, rows: &Rows<'_>) -> Result<bool, sqlx::Error> {
        Ok(update_or(db, table, rows, "SELECT 1").await?.is_empty())
    }

    async fn delete(db: &mut SqliteConnection, table: &Table, keys: &Rows<'_>) -> Result<(), sqlx::Error> {
        let found = list(&keys.columns, ", ", |_, it| Some(format!("t.{}{}", it.quoted, collate(it))));
        let sql = format!(
            "DELETE FROM {} WHERE ({}) IN (SELECT {found} {})",
            table.quoted,
            names(&keys.columns),
            from_join(table, keys)
        );
        for chunk in chunks(table, keys) {
            statement(&sql, &keys.columns, chunk).execute(&mut *db).await?;
        }
        Ok(())
    }

    async fn delete_all(db: &mut SqliteConnection, table: &Table) -> Result<(), sqlx::Error> {
        sqlx::raw_sql(AssertSqlSafe(format!("DELETE FROM {}", table.quoted))).execute(db).await.map(drop)
    }

    async fn read(
        db: &mut SqliteConnection,
        table: &Table,
        key: &[String],
    ) -> Result<Option<Vec<Option<String>>>, sqlx::Error> {
        let key = Rows::of_key(table, key);
        let sql = format!("SELECT t.* {}", from_join(table, &key));
        let row = statement(&sql, &key.columns, &key.values).fetch_optional(db).await?;
        row.map(|row| table.columns.iter().enumerate().map(|(n, column)| text(&row, n, column)).collect())
            .transpose()
    }

    async fn savepoint(db: &mut SqliteConnection, action: Savepoint) -> Result<(), sqlx::Error> {
        sqlx::raw_sql(action.sql()).execute(db).await.map(drop)
    }

    fn is_conflict(error: &sqlx::Error) -> bool {
        error_code(error).is_some_and(|code| CONFLICTS.contains(&&*code))
    }

    fn is_missing_table(error: &sqlx::Error) -> bool {
        error_code(error).as_deref() == Some(SQLITE_ERROR)
    }
}

fn column(row: &SqliteRow) -> Result<Column, sqlx::Error> {
    Ok(Column {
        is_key: row.try_get(2)?,
        is_nullable: row.try_get(3)?,
        is_required: row.try_get(4)?,
        is_generated: row.try_get(5)?,
        collation: row.try_get(6)?,
        has_default: row.try_get(7)?,
        ..Column::new(Sqlite, row.try_get(0)?, row.try_get(1)?)
    })
}

/// Updates the rows that exist, and runs `select` on the others.
async fn update_or(
    db: &mut SqliteConnection,
    table: &Table,
    rows: &Rows<'_>,
    select: &str,
) -> Result<Vec<SqliteRow>, sqlx::Error> {
    let (name, same_key) = (&table.quoted, same_key(rows));
    let set = list(&rows.columns, ", ", |n, it| (!it.is_key).then(|| format!("{} = v.c{n}", it.quoted)));
    let update = format!(
        "UPDATE {} {name} AS t SET {set} FROM aftercommit_rows AS v WHERE {same_key}",
        or_abort(table)
    );
    let others = format!(
        "{select} FROM aftercommit_rows AS v WHERE NOT EXISTS (SELECT 1 FROM {name} AS t WHERE {same_key})"
    );
    let mut returned = Vec::new();
    for chunk in chunks(table, rows) {
        if set.is_empty()
            || statement(&update, &rows.columns, chunk).execute(&mut *db).await?.rows_affected()
                < chunk.len() as u64
        {
            returned.extend(statement(&others, &rows.columns, chunk).fetch_all(&mut *db).await?);
        }
    }
    Ok(returned)
}

/// It is omitted where possible, because it also overrides the clauses in triggers.
const fn or_abort(table: &Table) -> &'static str {
    if table.resolves_conflicts { "OR ABORT" } else { "" }
}

fn chunks<'a>(table: &Table, rows: &'a Rows<'a>) -> Vec<&'a [Row<'a>]> {
    rows.chunks(MAX_PARAMETERS / rows.columns.len().max(1), table.max_bytes)
}

fn from_join(table: &Table, rows: &Rows<'_>) -> String {
    format!("FROM aftercommit_rows AS v CROSS JOIN {} AS t ON {}", table.quoted, same_key(rows))
}

/// The first comparison uses the primary key's index, and the second is exact.
fn same_key(rows: &Rows<'_>) -> String {
    list(&rows.columns, " AND ", |n, it| {
        it.is_key
            .then(|| format!("t.{0} = +v.c{n}{1} AND t.{0} = +v.c{n} COLLATE BINARY", it.quoted, collate(it)))
    })
}

fn collate(column: &Column) -> String {
    column.collation.as_ref().map(|name| format!(" COLLATE {}", Sqlite.quote(name))).unwrap_or_default()
}

/// Binds the rows as `aftercommit_rows`. The text depends on their number, so it is not cached.
fn statement(sql: &str, columns: &[&Column], rows: &[Row<'_>]) -> Statement {
    let aliases = list(columns, ", ", |n, _| Some(format!("c{n}")));
    let values = vec![vec!["?"; columns.len()].join(","); rows.len()].join("),(");
    let query =
        sqlx::query(AssertSqlSafe(format!("WITH aftercommit_rows ({aliases}) AS (VALUES ({values})) {sql}")));
    let values = rows.iter().flat_map(|row| row.iter().zip(columns));
    values.fold(query.persistent(false), |query, (value, column)| bind(query, *value, column))
}

fn bind(query: Statement, value: Option<&str>, column: &Column) -> Statement {
    let Some(value) = value.filter(|_| column.kind != Kind::Text) else { return query.bind(value) };
    if let Ok(integer) = value.parse::<i64>() {
        query.bind(integer)
    } else if let Ok(real) = value.parse::<f64>() {
        query.bind(real)
    } else if let Some(bytes) = value.strip_prefix(BYTES).and_then(|digits| hex::decode(digits).ok()) {
        query.bind(bytes)
    } else {
        query.bind(value.strip_prefix(TEXT).unwrap_or(value))
    }
}

/// The inverse of [`bind`].
fn text(row: &SqliteRow, n: usize, column: &Column) -> Result<Option<String>, sqlx::Error> {
    let value = row.try_get_raw(n)?;
    Ok(Some(match value.type_info().name() {
        _ if value.is_null() => return Ok(None),
        "INTEGER" => row.try_get::<i64, _>(n)?.to_string(),
        "REAL" => format!("{:?}", row.try_get::<f64, _>(n)?),
        "BLOB" if column.kind != Kind::Text => hex(row.try_get(n)?),
        _ => sqlite_text(row.try_get_unchecked(n)?, column),
    }))
}
