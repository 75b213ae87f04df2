//! Runs statements on PostgreSQL.
//!
//! Decimals, JSON and text are sent as text and converted by the server, so no digit passes through a float.

use aftercommit::core::StoreError;
use aftercommit::sql::PgInbox;
use aftercommit::sql::sqlx::postgres::{PgConnection, PgStatement};
use aftercommit::sql::sqlx::{
    self, AssertSqlSafe, Connection as _, Executor as _, SqlSafeStr as _, SqlStr, Statement as _,
};
use async_trait::async_trait;

use super::handler::Dialect;
use super::value::Value;
use crate::config::parameter::{Kind, Parameter};
use crate::config::statement::Statement;

/// Names a type without any length limit, because a cast would truncate where an assignment fails. So it resolves a domain,
/// and passes -1, which names `char(n)` as `bpchar`.
const BASE_TYPE: &str = "WITH RECURSIVE types (id, depth) AS (SELECT $1::oid, 0 UNION ALL \
    SELECT typbasetype, depth + 1 FROM types JOIN pg_type ON oid = id AND typtype = 'd') \
    SELECT format_type(id, -1) FROM types ORDER BY depth DESC LIMIT 1";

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

    /// A data exception, or NULL in a column that forbids it.
    fn is_invalid_value(error: &sqlx::Error) -> bool {
        code(error).is_some_and(|code| code.starts_with("22") || code == "23502")
    }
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
