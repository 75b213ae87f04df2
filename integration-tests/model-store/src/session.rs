//! A session's state, and the ways in which the store runs its own statements.

use std::time::Duration;

use aftercommit_core::{Fault, MessageId, StoreError};
use tokio::time::Instant;

use crate::connection::{Connection, RESPONSE_TIMEOUT, Statements};
use crate::database::Statement;
use crate::engine::Engine;
use crate::error::Error;

/// The SQL stores replace a session after a tenth of the pool's maximum lifetime of 30 minutes.
const LIFETIME: Duration = Duration::from_mins(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Idle,
    Open,
    /// COMMIT may follow.
    Proved,
    /// Only a rollback may follow.
    Failed,
    /// The connection is lost, or a call has not returned.
    Unusable,
}

/// One kind of round trip.
#[derive(Clone, Copy)]
pub(crate) struct Call {
    statement: Statement,
    allowed_in: &'static [Phase],
    then: Phase,
    classify: fn(Error) -> Fault,
}

impl Call {
    pub(crate) const fn new(name: &'static str, allowed_in: &'static [Phase], then: Phase) -> Self {
        Self {
            statement: Statement { name, commits: false },
            allowed_in,
            then,
            classify: Error::of_statement,
        }
    }

    pub(crate) const fn commit(
        name: &'static str,
        allowed_in: &'static [Phase],
        classify: fn(Error) -> Fault,
    ) -> Self {
        Self { statement: Statement { name, commits: true }, allowed_in, then: Phase::Idle, classify }
    }

    pub(crate) const fn in_transaction(name: &'static str) -> Self {
        Self::new(name, &[Phase::Open], Phase::Open)
    }
}

/// A [`Session`](aftercommit_inbox::driver::Session) of a [`ModelStore`](crate::ModelStore). Dropping it rolls its transaction back.
#[derive(Debug)]
pub struct ModelSession {
    pub(crate) connection: Connection,
    pub(crate) phase: Phase,
    /// How many claims the transaction holds.
    pub(crate) claims: usize,
    /// The id that the last COMMIT's round trip has claimed, and whether it was new.
    pub(crate) claimed_ahead: Option<(MessageId, bool)>,
    pub(crate) expires_at: Instant,
}

impl ModelSession {
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection,
            phase: Phase::Idle,
            claims: 0,
            claimed_ahead: None,
            expires_at: Instant::now() + LIFETIME,
        }
    }

    fn start_call(&mut self, call: Call) -> Result<(), StoreError> {
        let name = call.statement.name;
        match self.phase {
            phase if call.allowed_in.contains(&phase) => {
                self.phase = Phase::Unusable;
                Ok(())
            }
            Phase::Unusable => Err(Error::ConnectionLost.in_call(name, Error::of_statement)),
            phase => {
                Err(StoreError::new(Fault::Aborted, format!("{name} is not allowed in phase {phase:?}")))
            }
        }
    }

    fn finish_call<T>(&mut self, call: Call, response: Result<T, Error>) -> Result<T, StoreError> {
        self.phase = match response.as_ref().map_err(|&error| (error, (call.classify)(error))) {
            Ok(_) => call.then,
            Err((Error::EndedTransaction, _) | (_, Fault::Unavailable | Fault::Unknown)) => Phase::Unusable,
            Err(_) => Phase::Failed,
        };
        response.map_err(|error| error.in_call(call.statement.name, call.classify))
    }

    pub(crate) async fn call<T: Send + 'static>(
        &mut self,
        call: Call,
        statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        self.start_call(call)?;
        let response = self.connection.query(call.statement, RESPONSE_TIMEOUT, statements).await;
        self.finish_call(call, response)
    }

    /// Runs a query outside a transaction.
    pub(crate) async fn read<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&Engine) -> T,
    ) -> Result<T, StoreError> {
        let call = Call::new(name, &[Phase::Idle], Phase::Idle);
        self.start_call(call)?;
        let response = self.connection.read(name, read).await;
        self.finish_call(call, response)
    }

    /// Runs statements in a transaction, which the first call begins.
    pub(crate) async fn write<T: Send + 'static>(
        &mut self,
        name: &'static str,
        mut statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        self.call(Call::new(name, &[Phase::Idle, Phase::Open], Phase::Open), move |db| {
            db.begin();
            statements(db)
        })
        .await
    }

    pub(crate) async fn end(&mut self, call: Call, end: fn(&mut Engine)) -> Result<(), StoreError> {
        self.call(call, move |db| {
            end(db);
            Ok(())
        })
        .await
    }

    /// Commits [writes](Self::write) that an acknowledgement may follow. A lost connection is [`Fault::Unknown`].
    pub(crate) async fn commit_durably(&mut self, name: &'static str) -> Result<(), StoreError> {
        self.end(Call::commit(name, &[Phase::Open], Error::of_commit), Engine::commit).await
    }

    /// Commits other [writes](Self::write). A lost connection is [`Fault::Unavailable`].
    pub(crate) async fn commit_plainly(&mut self, name: &'static str) -> Result<(), StoreError> {
        self.end(Call::commit(name, &[Phase::Open], Error::of_statement), Engine::commit).await
    }

    /// Runs statements and commits them in a second round trip, so a frozen client keeps their locks.
    pub(crate) async fn change<T: Send + 'static>(
        &mut self,
        name: &'static str,
        statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        self.expect_idle(name)?;
        let result = match self.write(name, statements).await {
            Ok(rows) => self.commit_plainly(name).await.map(|()| rows),
            Err(error) => Err(error),
        };
        self.recover(name).await.and(result)
    }

    /// Runs and commits statements in one round trip, so a frozen client holds no lock.
    pub(crate) async fn autocommit<T: Send + 'static>(
        &mut self,
        name: &'static str,
        statements: impl Statements<T>,
    ) -> Result<T, StoreError> {
        self.expect_idle(name)?;
        let result = self.call(Call::commit(name, &[Phase::Idle], Error::of_statement), statements).await;
        self.recover(name).await.and(result)
    }

    fn expect_idle(&mut self, name: &'static str) -> Result<(), StoreError> {
        self.start_call(Call::new(name, &[Phase::Idle], Phase::Idle)).map(|()| self.phase = Phase::Idle)
    }

    /// Rolls a failed transaction back, so that the session stays usable.
    async fn recover(&mut self, name: &'static str) -> Result<(), StoreError> {
        if self.phase == Phase::Failed {
            self.end(Call::new(name, &[Phase::Failed], Phase::Idle), Engine::roll_back).await?;
        }
        Ok(())
    }
}
