//! SeaORM's nested transactions, as savepoints.

use std::fmt::{Debug, Display};
use std::sync::Arc;

use aftercommit_core::BoxFuture;
use async_trait::async_trait;
use sea_orm::{
    AccessMode, DbErr, IsolationLevel, TransactionError, TransactionOptions, TransactionSession,
    TransactionTrait,
};

use super::stack::{OpenSavepoint, Savepoint};
use super::{Driver, SeaOrmConnection, SeaOrmSavepoint, exec_error};

impl<C: Driver, const IS_SAVEPOINT: bool> Drop for SeaOrmConnection<'_, C, IS_SAVEPOINT> {
    fn drop(&mut self) {
        let mut stack = self.shared.stack();
        if let Some(index) = stack.index_of(self.savepoint) {
            stack.open[index].is_dropped = true;
        }
    }
}

#[async_trait]
impl<C: Driver> TransactionSession for SeaOrmSavepoint<'_, C> {
    async fn commit(self) -> Result<(), DbErr> {
        let mut connection = self.shared.lock(self.savepoint).await?;
        if self.shared.stack().open.last().map(|innermost| innermost.id) != self.savepoint {
            let what =
                "failed to commit a nested transaction: one that began later is still open; end that first";
            return Err(DbErr::Custom(what.to_owned()));
        }
        connection.commit_nested().await.map_err(exec_error)?;
        self.shared.stack().open.pop();
        Ok(())
    }

    async fn rollback(self) -> Result<(), DbErr> {
        let mut connection = self.shared.lock(None).await?;
        while self.shared.stack().index_of(self.savepoint).is_some() {
            connection.roll_back_nested().await.map_err(exec_error)?;
            self.shared.stack().open.pop();
        }
        Ok(())
    }
}

#[async_trait]
impl<'c, C: Driver, const IS_SAVEPOINT: bool> TransactionTrait for SeaOrmConnection<'c, C, IS_SAVEPOINT> {
    type Transaction = SeaOrmSavepoint<'c, C>;

    async fn begin(&self) -> Result<Self::Transaction, DbErr> {
        let mut connection = self.shared.lock(self.savepoint).await?;
        connection.begin_nested().await.map_err(exec_error)?;
        let mut stack = self.shared.stack();
        stack.created += 1;
        let savepoint = Savepoint(stack.created);
        stack.open.push(OpenSavepoint { id: savepoint, is_dropped: false });
        Ok(SeaOrmConnection { shared: Arc::clone(&self.shared), savepoint: Some(savepoint) })
    }

    async fn begin_with_config(
        &self,
        isolation_level: Option<IsolationLevel>,
        access_mode: Option<AccessMode>,
    ) -> Result<Self::Transaction, DbErr> {
        if isolation_level.is_some() || access_mode == Some(AccessMode::ReadOnly) {
            let what = "a nested transaction cannot change the isolation level or access mode; use begin() without them";
            return Err(DbErr::Custom(what.to_owned()));
        }
        self.begin().await
    }

    async fn begin_with_options(&self, options: TransactionOptions) -> Result<Self::Transaction, DbErr> {
        self.begin_with_config(options.isolation_level, options.access_mode).await
    }

    async fn transaction<F, T, E>(&self, callback: F) -> Result<T, TransactionError<E>>
    where
        F: for<'t> FnOnce(&'t Self::Transaction) -> BoxFuture<'t, Result<T, E>> + Send,
        T: Send,
        E: Display + Debug + Send,
    {
        self.transaction_with_config(callback, None, None).await
    }

    async fn transaction_with_config<F, T, E>(
        &self,
        callback: F,
        isolation_level: Option<IsolationLevel>,
        access_mode: Option<AccessMode>,
    ) -> Result<T, TransactionError<E>>
    where
        F: for<'t> FnOnce(&'t Self::Transaction) -> BoxFuture<'t, Result<T, E>> + Send,
        T: Send,
        E: Display + Debug + Send,
    {
        let savepoint = self.begin_with_config(isolation_level, access_mode).await?;
        // After an error it is rolled back by the drop. A failing rollback would hide that error, such as a deadlock.
        let value = callback(&savepoint).await.map_err(TransactionError::Transaction)?;
        savepoint.commit().await?;
        Ok(value)
    }
}
