//! Runs statements on PostgreSQL.
//!
//! Decimals, JSON and text are sent as text and converted by the server, so no digit passes through a float.

use aftercommit::core::StoreError;
use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx::postgres::{PgConnection, PgDatabaseError, PgStatement};
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Connection as _, Executor as _, SqlSafeStr as _, SqlStr, Statement as _,
};
use async_trait::async_trait;

use super::handler::{Cause, Dialect};
use super::insert::Insert;
use super::value::Value;
use crate::config::parameter::{Kind, Parameter};
use crate::config::statement::Statement;

/// Names a type without any length limit, because a cast would truncate where an assignment fails. So it resolves a domain,
/// and passes -1, which names `char(n)` as `bpchar`.
const BASE_TYPE: &str = "WITH RECURSIVE types (id, depth) AS (SELECT $1::oid, 0 UNION ALL \
    SELECT typbasetype, depth + 1 FROM types JOIN pg_type ON oid = id AND typtype = 'd') \
    SELECT format_type(id, -1) FROM types ORDER BY depth DESC LIMIT 1";

/// For a schema, table and column: the table at the root of its partitions, the column's index there, and whether a default or a
/// BEFORE INSERT row trigger could have computed it.
const COLUMN: &str = "SELECT root.relname::text, \
    (SELECT count(*) FROM pg_attribute WHERE attrelid = root.oid AND attnum BETWEEN 1 AND a.attnum - 1 AND NOT attisdropped), \
    a.atthasdef OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND tgtype & 7 = 7) \
    FROM pg_class AS t JOIN pg_namespace AS n ON n.oid = t.relnamespace \
    JOIN pg_class AS root ON root.oid = coalesce(pg_partition_root(t.oid), t.oid) JOIN pg_attribute AS a ON a.attrelid = root.oid \
    WHERE n.nspname = $1 AND t.relname = $2 AND a.attname = $3";

#[async_trait]
impl Dialect for PgInbox {
    async fn create_tables(&self) -> Result<(), StoreError> {
        self.migrate().await
    }

    async fn prepare(&self, statement: &Statement, parameters: &[&Parameter]) -> Result<String, sqlx::Error> {
        // Detached, so that no lane finds these statements in its cache.
        let mut conn = self.pool().acquire().await?.detach();
        let kinds: Vec<_> = parameters.iter().map(|parameter| parameter.kind).collect();
        let mut casts = Vec::new();
        for (index, kind) in kinds.iter().enumerate() {
            casts.push(match cast(*kind) {
                Some(cast) => cast.to_owned(),
                None => format!("text::{}", text_type(&mut conn, statement, &kinds, index).await?),
            });
        }
        let sql = statement.render(|index| format!("(${}::{})", index + 1, casts[index]));
        describe(&mut conn, sql.clone()).await?;
        plan(&mut conn, &statement.render(|index| format!("(NULL::{})", casts[index]))).await?;
        conn.close().await?;
        Ok(sql)
    }

    async fn execute(db: &mut PgConnection, sql: SqlStr, values: Vec<&Value>) -> Result<(), sqlx::Error> {
        let query = values.into_iter().fold(sqlx::query(sql), |query, value| match value {
            Value::Text(text) => query.bind(text),
            Value::Integer(integer) => query.bind(integer),
            Value::Boolean(boolean) => query.bind(boolean),
            Value::Bytes(bytes) => query.bind(bytes),
        });
        query.execute(db).await.map(drop)
    }

    async fn diagnose(
        &self,
        _: &mut PgConnection,
        sql: &str,
        error: &sqlx::Error,
    ) -> Result<Cause, sqlx::Error> {
        let Some(error) =
            error.as_database_error().and_then(|error| error.try_downcast_ref::<PgDatabaseError>())
        else {
            return Ok(Cause::Other);
        };
        // An error with a context is from a function or trigger, and one with a position is from parsing, before any value is bound.
        let (code, is_direct) = (error.code(), error.r#where().is_none());
        Ok(match code {
            _ if is_direct && error.position().is_some() => Cause::Statement,
            // No index for ON CONFLICT; a value for a generated column.
            "42P10" | "428C9" if is_direct => Cause::Statement,
            "42501"
                if is_direct
                    && error.routine().is_some_and(|routine| routine.starts_with("aclcheck_error")) =>
            {
                Cause::Statement
            }
            "23502" if is_direct => null_cause(self, sql, error).await?,
            // The last is an exhausted sequence.
            "23502" | "3F000" | "0A000" | "55000" | "2200H" => Cause::Schema,
            _ if code.starts_with("42") => Cause::Schema,
            _ if code.starts_with("22") => Cause::Value,
            _ => Cause::Other,
        })
    }
}

/// Why a NOT NULL column had no value. It needs another connection, because the handler's transaction is aborted.
async fn null_cause(store: &PgInbox, sql: &str, error: &PgDatabaseError) -> Result<Cause, sqlx::Error> {
    let mut tx = store.pool().begin().await?;
    let query = sqlx::query_as(COLUMN)
        .persistent(false)
        .bind(error.schema())
        .bind(error.table())
        .bind(error.column());
    let found: Option<(String, i64, bool)> = query.fetch_optional(&mut *tx).await?;
    tx.rollback().await?;
    let Some(((table, index, is_computed), column)) = found.zip(error.column()) else {
        return Ok(Cause::Value);
    };
    let omits = |insert: &Insert<'_>| {
        insert.table.eq_ignore_ascii_case(&table) && insert.omits(column, index.try_into().unwrap_or(0))
    };
    Ok(match Insert::find_all(sql).iter().any(omits) {
        true if is_computed => Cause::Schema,
        true => Cause::Statement,
        false => Cause::Value,
    })
}

/// `None` for text, which takes the type that its place needs.
const fn cast(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Text => None,
        Kind::Integer => Some("int8"),
        Kind::Decimal => Some("text::numeric"),
        Kind::Boolean => Some("bool"),
        Kind::Json => Some("text::jsonb"),
        Kind::Bytes => Some("bytea"),
    }
}

/// The type that the server infers for one occurrence of a text parameter, such as `uuid`, `timestamptz` or an enum.
///
/// The others are replaced by NULL, so that an occurrence without an inferable type affects only itself.
async fn text_type(
    conn: &mut PgConnection,
    statement: &Statement,
    kinds: &[Kind],
    index: usize,
) -> Result<String, sqlx::Error> {
    let sql = statement.render(|other| match cast(kinds[other]) {
        _ if other == index => "$1".to_owned(),
        Some(cast) => format!("(NULL::{cast})"),
        None => "NULL".to_owned(),
    });
    let oid = match describe(conn, sql).await {
        Ok(described) => described.parameters().and_then(|types| types.left()?.first()?.oid()),
        // Preparing the whole statement reports an error that is not about this parameter.
        Err(sqlx::Error::Database(_)) => None,
        Err(error) => return Err(error),
    };
    let Some(oid) = oid else { return Ok("text".to_owned()) };
    let mut tx = conn.begin().await?;
    let name = sqlx::query_scalar(BASE_TYPE).bind(oid).fetch_one(&mut *tx).await?;
    tx.rollback().await.map(|()| name)
}

/// In a transaction, so that a pooler keeps the round trips on one server connection.
async fn describe(conn: &mut PgConnection, sql: String) -> Result<PgStatement, sqlx::Error> {
    let mut tx = conn.begin().await?;
    let described = tx.prepare(AssertSqlSafe(sql).into_sql_str()).await;
    tx.rollback().await.and(described)
}

/// Finds what only planning shows: a missing privilege, or an `ON CONFLICT` without its index. Other errors may come from
/// the NULLs, or from `CALL`, which cannot be explained.
async fn plan(conn: &mut PgConnection, sql: &str) -> Result<(), sqlx::Error> {
    let mut tx = conn.begin().await?;
    let planned = sqlx::query(AssertSqlSafe(format!("EXPLAIN {sql}"))).execute(&mut *tx).await;
    tx.rollback().await?;
    match planned {
        Err(error) if code(&error).is_some_and(|code| code == "42501" || code == "42P10") => Err(error),
        _ => Ok(()),
    }
}

fn code(error: &sqlx::Error) -> Option<std::borrow::Cow<'_, str>> {
    error.as_database_error()?.code()
}
