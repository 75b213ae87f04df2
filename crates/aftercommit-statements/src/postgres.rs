//! Runs statements on PostgreSQL.

mod batch;
mod block;
mod types;

use aftercommit::Consumer;
use aftercommit::core::StoreError;
use aftercommit::inbox::InboxStore as _;
use aftercommit::inbox::driver::Session as _;
use aftercommit::sql::sqlx::postgres::{PgConnection, PgDatabaseError};
use aftercommit::sql::{PgInbox, sqlx};
use aftercommit_diagnostics::command;
use aftercommit_diagnostics::command::error_code;
use aftercommit_mapping::Value;
use aftercommit_mapping::parameter::Parameter;
use async_trait::async_trait;

use self::batch::Batched;
use super::dialect::{Cause, Dialect, Prepared};
use super::handler::{BuildConsumer, SqlHandler};
use super::insert::Insert;
use crate::statement::Statement;
use crate::syntax::Syntax;

/// For a schema, table and column: the table at the root of its partitions, the column's index there, and whether a default or a
/// BEFORE INSERT row trigger could have computed it.
const COLUMN: &str = "SELECT root.relname::text, \
    (SELECT count(*) FROM pg_attribute WHERE attrelid = root.oid AND attnum BETWEEN 1 AND a.attnum - 1 AND NOT attisdropped), \
    a.atthasdef OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.oid AND tgtype & 7 = 7) \
    FROM pg_class AS t JOIN pg_namespace AS n ON n.oid = t.relnamespace \
    JOIN pg_class AS root ON root.oid = coalesce(pg_partition_root(t.oid), t.oid) JOIN pg_attribute AS a ON a.attrelid = root.oid \
    WHERE n.nspname = $1 AND t.relname = $2 AND a.attname = $3";

impl BuildConsumer for PgInbox {
    fn consumer(&self, handler: SqlHandler<Self>, max_batch: usize) -> Consumer<Self> {
        if max_batch > 1 {
            let mut statements =
                (0..handler.mapping.routes.len()).flat_map(|route| handler.statements(route));
            if statements.all(|statement| statement.batch_code.is_some()) {
                drop(statements);
                return Consumer::batch(self.clone(), Batched(handler));
            }
            command::warn(
                "each statement of a batch takes its own round trip, because the database refuses them in a PL/pgSQL block; \
                 check that this role has USAGE on the language plpgsql",
            );
        }
        Consumer::new(self.clone(), handler)
    }
}

#[async_trait]
impl Dialect for PgInbox {
    type Setup = ();
    type Context = ();

    async fn prepare(
        &self,
        statement: &Statement,
        parameters: &[Parameter],
    ) -> Result<Prepared, sqlx::Error> {
        // In a handler's kind of transaction, whose DateStyle decides what a literal means.
        let unavailable = |error: StoreError| sqlx::Error::Io(std::io::Error::other(error));
        let mut session = self.open().await.map_err(unavailable)?;
        session.begin().await.map_err(unavailable)?;
        // A timeout behind a table lock would look like a refused statement.
        sqlx::raw_sql("SET LOCAL lock_timeout = 0; SET LOCAL statement_timeout = 0")
            .execute(session.connection())
            .await?;
        let prepared = types::prepare(session.connection(), statement, parameters).await;
        // Closed, so that no lane finds these statements in its cache.
        session.discard();
        prepared
    }

    async fn execute(
        db: &mut PgConnection,
        prepared: &Prepared,
        values: Vec<&Value>,
        (): &mut (),
    ) -> Result<u64, sqlx::Error> {
        let query = values.into_iter().fold(sqlx::query(prepared.sql.clone()), |query, value| match value {
            Value::Text(text) => query.bind(text),
            Value::Integer(integer) => query.bind(integer),
            Value::Boolean(boolean) => query.bind(boolean),
            Value::Bytes(bytes) => query.bind(bytes),
        });
        Ok(query.execute(db).await?.rows_affected())
    }

    fn may_be_outdated(error: &sqlx::Error) -> bool {
        // An error with a position is from parsing.
        let position =
            error.as_database_error().and_then(|it| it.try_downcast_ref::<PgDatabaseError>()?.position());
        position.is_some() && error_code(error).is_some_and(|code| code.starts_with("42"))
    }

    async fn check_deferred(db: &mut PgConnection) -> Result<(), sqlx::Error> {
        const SQL: &str =
            "SAVEPOINT deferred; SET CONSTRAINTS ALL IMMEDIATE; ROLLBACK TO deferred; RELEASE deferred";
        sqlx::raw_sql(SQL).execute(db).await.map(drop)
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
    Ok(match Insert::find_all(sql, Syntax::Standard).iter().any(omits) {
        true if is_computed => Cause::Schema,
        true => Cause::Statement,
        false => Cause::Value,
    })
}
