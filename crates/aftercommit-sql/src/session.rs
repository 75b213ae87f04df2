//! Session state, savepoint checks and rollbacks that the dialects share.

use aftercommit_core::{Fault, MessageId, StoreError};
use aftercommit_inbox::driver::store::InboxRecord;
use sqlx::{Database, Executor};
use sqlx_core::transaction::TransactionManager;

/// sqlx's nesting depth inside the store's transaction.
pub(crate) const IN_TRANSACTION: usize = 1;
/// sqlx's nesting depth inside the store's savepoint.
pub(crate) const IN_SAVEPOINT: usize = 2;

/// The state of a session. Only an idle session may return its connection to the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Outside a transaction, with no call in flight.
    Idle,
    /// A call has not returned, so the connection's state is unknown.
    InCall,
    /// Inside a transaction.
    Open,
    /// Inside a transaction whose claims were just proved: COMMIT may follow.
    Proved,
    /// A call failed. Only rollback and discard are allowed.
    Failed,
    /// Only discard is allowed.
    Dead,
}

impl Phase {
    /// Rejects an out-of-order call before anything is sent.
    pub(crate) fn expect(self, allowed: &[Self], call: &'static str) -> Result<(), StoreError> {
        if allowed.contains(&self) {
            return Ok(());
        }
        Err(match self {
            Self::InCall | Self::Dead => {
                StoreError::new(Fault::Unavailable, format!("{call} failed: the connection was lost"))
            }
            other => {
                StoreError::new(Fault::Aborted, format!("{call} was called out of order, in phase {other:?}"))
            }
        })
    }

    /// Moves to `then` if a call succeeded, otherwise to the phase that its fault implies.
    pub(crate) fn finish<T>(&mut self, result: Result<T, StoreError>, then: Self) -> Result<T, StoreError> {
        *self = match result.as_ref().map_err(StoreError::fault) {
            Ok(_) => then,
            Err(Fault::Unavailable | Fault::Full | Fault::Unknown) => Self::Dead,
            Err(_) => Self::Failed,
        };
        result
    }
}

/// Checks of the transaction's nesting. None of them sends a statement.
pub(crate) trait NestingChecks {
    fn set_phase(&mut self, phase: Phase);

    /// sqlx's nesting depth.
    fn depth(&mut self) -> usize;

    /// Moves to `phase` and returns a [`Fault::Aborted`] error.
    fn abort(&mut self, phase: Phase, what: impl Into<String>) -> StoreError {
        self.set_phase(phase);
        StoreError::new(Fault::Aborted, what)
    }

    /// An open savepoint can still be rolled back, and on PostgreSQL claims made inside it would carry its transaction id.
    fn expect_top_level(&mut self, call: &'static str) -> Result<(), StoreError> {
        if self.depth() == IN_TRANSACTION {
            return Ok(());
        }
        let what = format!("{call}: a handler left a nested transaction open, or ended the transaction");
        Err(self.abort(Phase::Failed, what))
    }

    /// Before a release, the store's savepoint must be the innermost.
    fn expect_innermost_savepoint(&mut self) -> Result<(), StoreError> {
        if self.depth() == IN_SAVEPOINT {
            return Ok(());
        }
        Err(self.abort(Phase::Failed, "release: the handler left a nested transaction open"))
    }

    fn expect_savepoint(&mut self) -> Result<(), StoreError> {
        if self.depth() >= IN_SAVEPOINT {
            return Ok(());
        }
        Err(self.abort(Phase::Failed, "rollback to the savepoint: no savepoint is open"))
    }
}

/// Rolls back one level at a time until sqlx is at `depth`.
pub(crate) async fn roll_back_to<DB: Database>(
    conn: &mut DB::Connection,
    depth: usize,
) -> Result<(), sqlx::Error> {
    while DB::TransactionManager::get_transaction_depth(conn) > depth {
        DB::TransactionManager::rollback(conn).await?;
    }
    Ok(())
}

/// Rolls back the store's savepoint and any that a handler left open inside it.
pub(crate) async fn roll_back_to_savepoint<DB: Database>(conn: &mut DB::Connection) -> Result<(), sqlx::Error>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    roll_back_to::<DB>(conn, IN_TRANSACTION).await?;
    // sqlx leaves the savepoint itself defined; later ones would nest in it.
    conn.execute(sqlx::raw_sql("RELEASE SAVEPOINT _sqlx_savepoint_1")).await.map(drop)
}

pub(crate) fn ids_of(records: &[InboxRecord]) -> Vec<&MessageId> {
    records.iter().map(|record| &record.id).collect()
}

/// The records of ids that are claimed without a type.
pub(crate) fn untyped(ids: &[&MessageId]) -> Vec<InboxRecord> {
    ids.iter().map(|&id| id.clone().into()).collect()
}

/// Returns, for each of the sorted `ids`, whether the database inserted it. Callers must not repeat an id; if one does,
/// only the first is claimed, because a second `true` would run the handler twice.
pub(crate) fn claim_results(ids: &[&MessageId], mut inserted: Vec<String>) -> Vec<bool> {
    // RETURNING has no guaranteed order.
    inserted.sort_unstable();
    let mut inserted = inserted.into_iter().peekable();
    ids.iter().map(|id| inserted.next_if(|next| next == id.as_str()).is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(ids: &[&str], inserted: &[&str]) -> Vec<bool> {
        let ids: Vec<_> = ids.iter().map(|id| MessageId::new(*id).unwrap()).collect();
        claim_results(&ids.iter().collect::<Vec<_>>(), inserted.iter().map(|&id| id.to_owned()).collect())
    }

    #[test]
    fn each_id_gets_its_own_result() {
        assert_eq!(results(&["A", "a", "b", "c"], &["c", "A"]), [true, false, false, true]);
        assert_eq!(results(&["a"], &[]), [false]);
        assert_eq!(results(&[], &[]), [false; 0]);
    }

    #[test]
    fn repeated_id_is_claimed_once() {
        assert_eq!(results(&["a", "a", "b"], &["a", "b"]), [true, false, true]);
    }
}
