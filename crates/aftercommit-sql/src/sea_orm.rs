//! SeaORM 2 on the connection of a handler.
//!
//! ```no_run
//! # #[cfg(feature = "sqlx-postgres")]
//! # mod example {
//! use aftercommit_core::Failure;
//! use aftercommit_inbox::Handled;
//! use aftercommit_sql::SeaOrmConnection;
//! use sea_orm::{ConnectionTrait as _, TransactionSession as _, TransactionTrait as _};
//!
//! async fn restock(db: &mut sqlx::PgConnection) -> Result<Handled, Failure> {
//!     let db = SeaOrmConnection::new(db);
//!     let savepoint = db.begin().await?;
//!     savepoint.execute_unprepared("UPDATE stock SET available = 100").await?;
//!     savepoint.commit().await?;
//!     Ok(Handled::Applied)
//! }
//! # }
//! ```

pub(crate) mod driver;
mod nesting;
mod stack;

use std::error::Error;
use std::ops::DerefMut;
use std::sync::Arc;

use aftercommit_core::{BoxError, Failure};
use async_trait::async_trait;
use sea_orm::{
    ConnectionTrait, DbBackend, DbErr, ExecResult, QueryResult, RuntimeErr, Statement, TransactionError,
    Value,
};

pub(crate) use self::driver::Driver;
use self::stack::{Savepoint, Shared};
use crate::outbox_sql::{self, Backend};

/// Runs SeaORM's queries and entities on an sqlx connection, inside its transaction.
///
/// It implements `ConnectionTrait` and `TransactionTrait`. `begin` creates a savepoint, which is rolled back unless it is committed.
/// Only savepoints have `commit` and `rollback`. See the [module](self) for an example.
#[non_exhaustive]
pub struct SeaOrmConnection<'c, C: Driver, const IS_SAVEPOINT: bool = false> {
    shared: Arc<Shared<'c, C>>,
    savepoint: Option<Savepoint>,
}

/// A nested transaction of a [`SeaOrmConnection`].
pub type SeaOrmSavepoint<'c, C> = SeaOrmConnection<'c, C, true>;

impl<'c, C: Driver> SeaOrmConnection<'c, C> {
    /// Wraps a handler's `PgConnection`, `MySqlConnection` or `SqliteConnection`.
    #[must_use]
    pub fn new(connection: &'c mut C) -> Self {
        Self { shared: Arc::new(Shared::new(connection)), savepoint: None }
    }
}

impl<C: Driver, const IS_SAVEPOINT: bool> SeaOrmConnection<'_, C, IS_SAVEPOINT> {
    /// Borrows the sqlx connection, as in `outbox.append(&mut *db.sqlx().await?, &events)`. Other queries wait until the guard is dropped.
    ///
    /// # Errors
    /// [`DbErr::Custom`] on a savepoint whose parent was rolled back.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn sqlx(&self) -> Result<impl DerefMut<Target = C> + Send, DbErr> {
        self.shared.lock(self.savepoint).await
    }
}

#[async_trait]
impl<C: Driver, const IS_SAVEPOINT: bool> ConnectionTrait for SeaOrmConnection<'_, C, IS_SAVEPOINT> {
    fn get_database_backend(&self) -> DbBackend {
        C::BACKEND
    }

    async fn execute_raw(&self, statement: Statement) -> Result<ExecResult, DbErr> {
        self.sqlx().await?.execute_statement(statement).await.map_err(exec_error)
    }

    async fn execute_unprepared(&self, sql: &str) -> Result<ExecResult, DbErr> {
        self.sqlx().await?.execute_script(sql).await.map_err(exec_error)
    }

    async fn query_one_raw(&self, statement: Statement) -> Result<Option<QueryResult>, DbErr> {
        self.sqlx().await?.query_first(statement).await.map_err(query_error)
    }

    async fn query_all_raw(&self, statement: Statement) -> Result<Vec<QueryResult>, DbErr> {
        self.sqlx().await?.query_rows(statement).await.map_err(query_error)
    }
}

impl<C: Driver, const IS_SAVEPOINT: bool> std::fmt::Debug for SeaOrmConnection<'_, C, IS_SAVEPOINT> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SeaOrmConnection").field("savepoint", &self.savepoint).finish_non_exhaustive()
    }
}

/// For `execute_raw` on any SeaORM transaction.
impl From<outbox_sql::Statement> for Statement {
    fn from(statement: outbox_sql::Statement) -> Self {
        let backend = match statement.backend {
            Backend::Postgres => DbBackend::Postgres,
            Backend::MySql => DbBackend::MySql,
            Backend::Sqlite => DbBackend::Sqlite,
        };
        let text = statement.text.into_iter().map(Value::from);
        Self::from_sql_and_values(
            backend,
            statement.sql,
            text.chain(statement.binary.into_iter().map(Value::from)),
        )
    }
}

fn exec_error(error: sqlx::Error) -> DbErr {
    DbErr::Exec(RuntimeErr::SqlxError(Arc::new(error)))
}

fn query_error(error: sqlx::Error) -> DbErr {
    DbErr::Query(RuntimeErr::SqlxError(Arc::new(error)))
}

/// Returns the cause of SeaORM's errors, which do not report it as their `source`.
pub(crate) fn source_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    fn in_transaction<'a, E: 'static>(
        error: &'a (dyn Error + 'static),
        cause: fn(&E) -> Option<&(dyn Error + 'static)>,
    ) -> Option<&'a (dyn Error + 'static)>
    where
        TransactionError<E>: Error,
    {
        match error.downcast_ref::<TransactionError<E>>()? {
            TransactionError::Connection(error) => Some(error),
            TransactionError::Transaction(error) => cause(error),
        }
    }
    static POOL_TIMED_OUT: sqlx::Error = sqlx::Error::PoolTimedOut;
    match error.downcast_ref() {
        Some(RuntimeErr::SqlxError(error)) => Some(&**error),
        // SeaORM replaces sqlx's errors for an exhausted or closed pool.
        _ if error.is::<::sea_orm::ConnAcquireErr>() => Some(&POOL_TIMED_OUT),
        _ => in_transaction::<DbErr>(error, |error| Some(error))
            .or_else(|| in_transaction::<anyhow::Error>(error, |error| Some(&**error)))
            .or_else(|| in_transaction::<BoxError>(error, |error| Some(&**error)))
            .or_else(|| {
                in_transaction::<Failure>(error, |failure| {
                    Some(failure.source().filter(|_| !failure.is_stated())?)
                })
            }),
    }
}
