//! The copy on PostgreSQL. Each column's values are bound as one array of text.

mod reader;

use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx::postgres::{PgArguments, PgRow};
use aftercommit::sql::sqlx::query::Query;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, PgConnection, Row as _};
use aftercommit_diagnostics::DatabaseKind::Postgres;
use aftercommit_diagnostics::command::error_code;
use async_trait::async_trait;

use super::{Dependencies, Row, Rows, Savepoint, Target, list, names};
use crate::table::{Column, Kind, Table};

/// The name is first taken literally, and then as SQL.
const RESOLVE: &str = "SELECT coalesce(to_regclass(quote_ident($1)), $1::regclass)::text";

/// Statistics from when the table was empty would choose a scan. The cost of one that remains would cause JIT compilation.
const BY_INDEX: &str = "SET LOCAL enable_seqscan = off; SET LOCAL jit = off";

/// A batch's own lock timeout is shorter than a mirror's batch, for which another lane sometimes has to wait.
const WAIT_FOR_A_BATCH: &str = "SELECT set_config('lock_timeout', '500ms', true) \
    WHERE current_setting('lock_timeout')::interval BETWEEN '1ms' AND '500ms'";

/// Other styles print ambiguous zone names or rounded numbers.
const EXACT_OUTPUT: &str =
    "SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = iso_8601; SET LOCAL extra_float_digits = 3";

/// `layers` descends through domains and arrays. `plain` is the first layer that is no domain.
const COLUMNS: &str = "WITH RECURSIVE layers AS (
        SELECT attnum AS n, atttypid AS type, atttypmod AS modifier, NULL::oid AS plain, attnotnull AS not_null, 0 AS depth
        FROM pg_attribute WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped
        UNION ALL
        SELECT n, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, greatest(modifier, typtypmod),
            coalesce(plain, CASE WHEN typtype <> 'd' THEN type END), not_null OR typnotnull AND plain IS NULL, depth + 1
        FROM layers, LATERAL (SELECT * FROM pg_type WHERE oid = type OFFSET 0) AS y
        WHERE typtype = 'd' OR typelem <> 0 AND typlen = -1)
    SELECT DISTINCT ON (n) attname::text, quote_ident(attname),
        format_type(type, modifier) || CASE WHEN plain IS NULL THEN '' ELSE '[]' END, format_type(coalesce(plain, type), -1),
        n IN (SELECT unnest(conkey) FROM pg_constraint WHERE conrelid = $1::regclass AND contype = 'p'), NOT not_null,
        not_null AND NOT atthasdef AND attidentity = '' AND (SELECT typdefault IS NULL FROM pg_type WHERE oid = atttypid),
        attgenerated <> '', attidentity = 'a', nullif(attcollation, 0)::regcollation::text, scale(0::money::numeric),
        n IN (SELECT conkey[1] FROM pg_constraint WHERE conrelid = $1::regclass AND contype = 'p'), atthasdef
    FROM layers JOIN pg_attribute ON attrelid = $1::regclass AND attnum = n ORDER BY n, depth DESC";

/// The bits 1 and 2 of `tgtype` mean FOR EACH ROW and BEFORE.
const DEPENDENCIES: &str = "SELECT EXISTS (SELECT FROM pg_constraint WHERE confrelid = $1::regclass), \
    (SELECT min(conname::text) FROM pg_constraint WHERE conrelid = $1::regclass AND ARRAY[confdeltype, confupdtype] && '{c,n,d}'), \
    (SELECT min(tgname::text) FROM pg_trigger WHERE tgrelid = $1::regclass AND tgtype & 3 = 3 AND tgenabled IN ('O', 'A')), \
    EXISTS (SELECT FROM pg_constraint WHERE conrelid = $1::regclass AND contype = 'p' AND condeferrable)";

/// The violations of RESTRICT, a foreign key, a unique constraint and an exclusion constraint.
const CONFLICTS: [&str; 4] = ["23001", "23503", "23505", "23P01"];

/// A query returns it for a missing schema too.
const UNDEFINED_TABLE: &str = "42P01";

#[async_trait]
impl Target for PgInbox {
    async fn describe(db: &mut PgConnection, name: &str) -> Result<Table, sqlx::Error> {
        let quoted: String = sqlx::query_scalar(RESOLVE).bind(name).fetch_one(&mut *db).await?;
        let lock = format!("{WAIT_FOR_A_BATCH}; LOCK TABLE ONLY {quoted} IN ACCESS SHARE MODE; {BY_INDEX}");
        sqlx::raw_sql(AssertSqlSafe(lock)).execute(&mut *db).await?;
        let rows = sqlx::query(COLUMNS).bind(&quoted).fetch_all(db).await?;
        Ok(Table::new(Postgres, quoted, rows.iter().map(column).collect::<Result<_, _>>()?))
    }

    async fn dependencies(db: &mut PgConnection, table: &Table) -> Result<Dependencies, sqlx::Error> {
        let (is_referenced, cascading, trigger, has_deferrable_key) =
            sqlx::query_as(DEPENDENCIES).bind(&table.quoted).fetch_one(db).await?;
        Ok(Dependencies { is_referenced, cascading, trigger, has_deferrable_key })
    }

    /// ON CONFLICT would merge keys that differ in case, refuse a deferrable key, and check the defaults of omitted columns.
    async fn upsert(db: &mut PgConnection, table: &Table, rows: &Rows<'_>) -> Result<(), sqlx::Error> {
        let values = list(&rows.columns, ", ", |n, _| Some(format!("c{n}")));
        let insert = format!(
            "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {values}",
            table.quoted,
            names(&rows.columns)
        );
        update_or(db, table, rows, &insert).await.map(drop)
    }

    async fn update(db: &mut PgConnection, table: &Table, rows: &Rows<'_>) -> Result<bool, sqlx::Error> {
        Ok(update_or(db, table, rows, "SELECT n").await?.is_empty())
    }

    async fn delete(db: &mut PgConnection, table: &Table, keys: &Rows<'_>) -> Result<(), sqlx::Error> {
        let sql =
            format!("DELETE FROM {} AS t USING aftercommit_rows AS v WHERE {}", table.quoted, same_key(keys));
        run(db, table, keys, &sql).await.map(drop)
    }

    async fn delete_all(db: &mut PgConnection, table: &Table) -> Result<(), sqlx::Error> {
        sqlx::raw_sql(AssertSqlSafe(format!("DELETE FROM {}", table.quoted))).execute(db).await.map(drop)
    }

    async fn read(
        db: &mut PgConnection,
        table: &Table,
        key: &[String],
    ) -> Result<Option<Vec<Option<String>>>, sqlx::Error> {
        let key = Rows::of_key(table, key);
        let values = as_text(&table.columns);
        let sql = format!("SELECT ARRAY[{values}] {} FOR UPDATE OF t", from_join(table, &key));
        sqlx::raw_sql(EXACT_OUTPUT).execute(&mut *db).await?;
        run(db, table, &key, &sql).await?.first().map(|row| row.try_get(0)).transpose()
    }

    async fn savepoint(db: &mut PgConnection, action: Savepoint) -> Result<(), sqlx::Error> {
        let first = if matches!(action, Savepoint::Set) { "SET CONSTRAINTS ALL IMMEDIATE; " } else { "" };
        sqlx::raw_sql(AssertSqlSafe([first, action.sql()].concat())).execute(db).await.map(drop)
    }

    fn is_conflict(error: &sqlx::Error) -> bool {
        error_code(error).is_some_and(|code| CONFLICTS.contains(&&*code))
    }

    fn is_missing_table(error: &sqlx::Error) -> bool {
        error_code(error).as_deref() == Some(UNDEFINED_TABLE)
    }
}

fn column(row: &PgRow) -> Result<Column, sqlx::Error> {
    let column = Column::new(Postgres, row.try_get(0)?, row.try_get(2)?);
    Ok(Column {
        quoted: row.try_get(1)?,
        cast: row.try_get(3)?,
        is_key: row.try_get(4)?,
        is_nullable: row.try_get(5)?,
        is_required: row.try_get(6)?,
        is_generated: row.try_get(7)?,
        is_identity: row.try_get(8)?,
        collation: row.try_get(9)?,
        kind: if column.family == "money" { Kind::Decimal { scale: row.try_get(10)? } } else { column.kind },
        leads_key: row.try_get(11)?,
        has_default: row.try_get(12)?,
        ..column
    })
}

/// Updates the rows that exist, and runs `select` on the others.
async fn update_or(
    db: &mut PgConnection,
    table: &Table,
    rows: &Rows<'_>,
    select: &str,
) -> Result<Vec<PgRow>, sqlx::Error> {
    let (name, same_key) = (&table.quoted, same_key(rows));
    for (n, column) in rows.columns.iter().enumerate() {
        if column.is_identity && !column.is_key {
            let changed =
                format!("SELECT v.n {} WHERE t.{} <> v.c{n}", from_join(table, rows), column.quoted);
            if !run(db, table, rows, &changed).await?.is_empty() {
                return Err(sqlx::Error::InvalidArgument(format!(
                    "the identity column {0} cannot be updated; run ALTER TABLE {name} ALTER COLUMN {0} SET GENERATED BY DEFAULT",
                    column.quoted
                )));
            }
        }
    }
    let set = list(&rows.columns, ", ", |n, it| {
        (!it.is_key && !it.is_identity).then(|| format!("{} = v.c{n}", it.quoted))
    });
    let update = match set.as_str() {
        "" => "SELECT 0".to_owned(),
        _ => {
            format!("UPDATE {name} AS t SET {set} FROM aftercommit_rows AS v WHERE {same_key} RETURNING v.n")
        }
    };
    // The first condition makes the updates precede the inserts. The second is for a row whose update a trigger skipped.
    let sql = format!(
        ", aftercommit_updated AS ({update}) {select} FROM aftercommit_rows AS v WHERE n NOT IN (TABLE aftercommit_updated) \
         AND NOT EXISTS (SELECT FROM {name} AS t WHERE {same_key} OFFSET 0)"
    );
    run(db, table, rows, &sql).await
}

/// Runs a statement that continues `WITH aftercommit_rows AS (…)`. It is planned each time, for the table as it is then.
async fn run(
    db: &mut PgConnection,
    table: &Table,
    rows: &Rows<'_>,
    sql: &str,
) -> Result<Vec<PgRow>, sqlx::Error> {
    let mut returned = Vec::new();
    for chunk in rows.chunks(usize::MAX, table.max_bytes) {
        returned.extend(with_rows(&rows.columns, chunk, sql).fetch_all(&mut *db).await?);
    }
    Ok(returned)
}

fn with_rows(
    columns: &[&Column],
    rows: &[Row<'_>],
    sql: &str,
) -> Query<'static, sqlx::Postgres, PgArguments> {
    let values = list(columns, ", ", |n, it| Some(format!("c{n}{}::{} AS c{n}", via(it), it.cast)));
    let arrays = list(columns, ", ", |n, _| Some(format!("unnest(${})", n + 1)));
    let aliases = list(columns, ", ", |n, _| Some(format!("c{n}")));
    let sql = format!(
        "WITH aftercommit_rows AS (SELECT {values}, n FROM ROWS FROM ({arrays}) WITH ORDINALITY AS v ({aliases}, n)) {sql}"
    );
    let query = sqlx::query(AssertSqlSafe(sql)).persistent(false);
    (0..columns.len()).fold(query, |query, n| query.bind(Vec::from_iter(rows.iter().map(|row| row[n]))))
}

fn as_text(columns: &[Column]) -> String {
    list(&Vec::from_iter(columns), ", ", |_, it| Some(format!("t.{}{}::text", it.quoted, via(it))))
}

fn from_join(table: &Table, rows: &Rows<'_>) -> String {
    format!("FROM aftercommit_rows AS v JOIN {} AS t ON {}", table.quoted, same_key(rows))
}

fn same_key(rows: &Rows<'_>) -> String {
    list(&rows.columns, " AND ", |n, column| {
        let name = &column.quoted;
        // With a plain equality, the planner may also scan the whole index of a table that it believes to be empty.
        // Before PostgreSQL 17, it may not use ANY for the index's later columns.
        let value = if column.leads_key && !column.is_array {
            format!("ANY (ARRAY[v.c{n}])")
        } else {
            format!("v.c{n}")
        };
        // A domain over an enum has no operators of its own.
        let equal = format!("t.{name}::{} = {value}", column.cast);
        column.is_key.then(|| match column.collation {
            Some(_) => format!("{equal} AND texteq(t.{name}::text, v.c{n}::text COLLATE \"C\")"),
            None => equal,
        })
    })
}

/// The cast between a column and text. The notation of `money` depends on the locale.
fn via(column: &Column) -> &'static str {
    match column.family.as_str() {
        "money" if column.is_array => "::numeric[]",
        "money" => "::numeric",
        _ => "",
    }
}
