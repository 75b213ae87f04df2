//! A connection and its stack of open savepoints.

use sea_orm::DbErr;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use super::driver::Driver;

/// Identifies a savepoint. Its depth would not, because a later one can have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Savepoint(pub(super) u64);

/// What a connection shares with its savepoints.
pub(super) struct Shared<'c, C: Driver> {
    connection: Mutex<&'c mut C>,
    stack: parking_lot::Mutex<Stack>,
}

pub(super) struct OpenSavepoint {
    pub(super) id: Savepoint,
    /// If so, its rollback waits for the next use of the connection.
    pub(super) is_dropped: bool,
}

#[derive(Default)]
pub(super) struct Stack {
    /// Outermost first.
    pub(super) open: Vec<OpenSavepoint>,
    pub(super) created: u64,
}

impl Stack {
    pub(super) fn index_of(&self, savepoint: Option<Savepoint>) -> Option<usize> {
        self.open.iter().position(|open| Some(open.id) == savepoint)
    }

    fn roll_back_dropped(&mut self, connection: &mut impl Driver) {
        if let Some(first) = self.open.iter().position(|open| open.is_dropped) {
            self.open.drain(first..).for_each(|_| connection.queue_rollback());
        }
    }
}

impl<'c, C: Driver> Shared<'c, C> {
    pub(super) fn new(connection: &'c mut C) -> Self {
        Self { connection: Mutex::new(connection), stack: parking_lot::Mutex::default() }
    }

    /// Fails if the savepoint has ended, because its statements would become part of another transaction.
    pub(super) async fn lock(&self, savepoint: Option<Savepoint>) -> Result<MappedMutexGuard<'_, C>, DbErr> {
        let mut connection = MutexGuard::map(self.connection.lock().await, |connection| &mut **connection);
        let mut stack = self.stack();
        stack.roll_back_dropped(&mut *connection);
        if savepoint.is_some() && stack.index_of(savepoint).is_none() {
            return Err(DbErr::Custom("the nested transaction was rolled back with its parent".to_owned()));
        }
        Ok(connection)
    }

    pub(super) fn stack(&self) -> parking_lot::MutexGuard<'_, Stack> {
        self.stack.lock()
    }
}

impl<C: Driver> Drop for Shared<'_, C> {
    fn drop(&mut self) {
        let stack = self.stack.get_mut();
        stack.roll_back_dropped(&mut **self.connection.get_mut());
    }
}
