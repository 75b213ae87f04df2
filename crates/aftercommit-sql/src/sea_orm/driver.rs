//! Runs SeaORM's statements on each database's sqlx connection.

use async_trait::async_trait;
use sea_orm::{DbBackend, ExecResult, QueryResult, Statement, Values};
use sea_query_sqlx::SqlxValues;
use sqlx::AssertSqlSafe;
use sqlx_core::transaction::TransactionManager as _;

/// An sqlx connection that a [`SeaOrmConnection`](super::SeaOrmConnection) can wrap. It is sealed.
pub trait Driver: sealed::Statements + 'static {}

pub(super) mod sealed {
    use super::*;

    #[async_trait]
    pub trait Statements: Send {
        const BACKEND: DbBackend;

        async fn execute_statement(&mut self, statement: Statement) -> Result<ExecResult, sqlx::Error>;
        async fn execute_script(&mut self, sql: &str) -> Result<ExecResult, sqlx::Error>;
        async fn query_first(&mut self, statement: Statement) -> Result<Option<QueryResult>, sqlx::Error>;
        async fn query_rows(&mut self, statement: Statement) -> Result<Vec<QueryResult>, sqlx::Error>;

        // These go through sqlx's transaction manager, whose depth the proof checks.
        async fn begin_nested(&mut self) -> Result<(), sqlx::Error>;
        async fn commit_nested(&mut self) -> Result<(), sqlx::Error>;
        async fn roll_back_nested(&mut self) -> Result<(), sqlx::Error>;
        /// The rollback is sent ahead of the next statement.
        fn queue_rollback(&mut self);
    }
}

fn query<DB: sqlx::Database>(statement: Statement) -> sqlx::query::Query<'static, DB, SqlxValues>
where
    SqlxValues: sqlx::IntoArguments<DB>,
{
    sqlx::query_with(AssertSqlSafe(statement.sql), SqlxValues(statement.values.unwrap_or(Values(Vec::new()))))
}

macro_rules! driver {
    ($connection:ty, $manager:ty, $backend:ident) => {
        impl Driver for $connection {}

        #[async_trait]
        impl sealed::Statements for $connection {
            const BACKEND: DbBackend = DbBackend::$backend;

            async fn execute_statement(&mut self, statement: Statement) -> Result<ExecResult, sqlx::Error> {
                Ok(query(statement).execute(self).await?.into())
            }

            async fn execute_script(&mut self, sql: &str) -> Result<ExecResult, sqlx::Error> {
                Ok(sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(self).await?.into())
            }

            async fn query_first(
                &mut self,
                statement: Statement,
            ) -> Result<Option<QueryResult>, sqlx::Error> {
                Ok(query(statement).fetch_optional(self).await?.map(Into::into))
            }

            async fn query_rows(&mut self, statement: Statement) -> Result<Vec<QueryResult>, sqlx::Error> {
                Ok(query(statement).fetch_all(self).await?.into_iter().map(Into::into).collect())
            }

            async fn begin_nested(&mut self) -> Result<(), sqlx::Error> {
                <$manager>::begin(self, None).await
            }

            async fn commit_nested(&mut self) -> Result<(), sqlx::Error> {
                <$manager>::commit(self).await
            }

            async fn roll_back_nested(&mut self) -> Result<(), sqlx::Error> {
                <$manager>::rollback(self).await
            }

            fn queue_rollback(&mut self) {
                <$manager>::start_rollback(self);
            }
        }
    };
}

#[cfg(feature = "sqlx-postgres")]
driver!(sqlx::PgConnection, sqlx::postgres::PgTransactionManager, Postgres);
#[cfg(feature = "sqlx-mysql")]
driver!(sqlx::MySqlConnection, sqlx::mysql::MySqlTransactionManager, MySql);
#[cfg(feature = "sqlx-sqlite")]
driver!(sqlx::SqliteConnection, sqlx::sqlite::SqliteTransactionManager, Sqlite);
