//! What a plain transaction needs because the server lets a handler end it.
//!
//! - Its claims are unfinished until their handlers have returned. If a handler commits, its claim therefore does not become an inbox
//!   record, even if the process crashes next. Every later claim of that message fails.
//! - `autocommit` is off, so writes that follow an ignored deadlock begin another transaction. That one lacks the savepoint which the
//!   proof releases, and is rolled back.

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::store::PartlyApplied;

use super::claims::{RELEASE, SAVEPOINT, Transaction};
use super::fault;
use super::session::MySqlSession;
use super::statements::ROLLBACK;
use crate::session::Phase;

/// Refused in a read-only transaction.
const WRITE_PROBE: &str = "SELECT 1 FROM {attempts} WHERE false FOR UPDATE";

/// What the session remembers about its plain transaction.
#[derive(Default)]
pub(super) struct Plain {
    /// The consumer and ids of each claim.
    pub(super) claims: Vec<(ConsumerName, Vec<MessageId>)>,
    /// The message whose handler runs, if the caller has named it.
    pub(super) running: Option<MessageId>,
    /// Once this is known, the transaction is rolled back and the settings are restored.
    ended: Option<Ended>,
}

/// How a transaction has ended before the store ended it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    /// The server rolled it back.
    Conflict,
    RolledBack,
    Committed,
}

impl Ended {
    pub(super) fn error(self) -> StoreError {
        match self {
            Self::Conflict => StoreError::new(Fault::Conflict, fault::IGNORED_ERROR),
            Self::RolledBack => {
                StoreError::new(Fault::Aborted, "a handler ended the transaction; return an error instead of running ROLLBACK or \
                    ignoring a deadlock, because a retry repeats what the handler has committed since")
            }
            Self::Committed => StoreError::new(
                Fault::Aborted,
                "a handler ended the transaction with COMMIT, or with a statement that commits implicitly, such as BEGIN, \
                 TRUNCATE or DDL",
            )
            .with_source(PartlyApplied::default()),
        }
    }
}

impl MySqlSession {
    /// Finishes the claim of the handler that has just returned, so that a later handler's COMMIT leaves its message applied.
    pub(super) async fn finish_running(&mut self) -> Result<(), StoreError> {
        const CALL: &str = "checking the transaction";
        let transaction = self.current(&[Phase::Open], CALL)?;
        if !transaction.has_unfinished {
            return Ok(());
        }
        let mut statements = match (self.plain.claims.last(), &self.plain.running) {
            (Some((consumer, _)), Some(id)) => transaction.finish(consumer, &[id]),
            _ => vec![RELEASE.to_owned()],
        };
        statements.push(SAVEPOINT.to_owned());
        let response = self.execute(&statements).await.result;
        self.finish_in_transaction(CALL, response, Phase::Open).await.map(drop)
    }

    /// Finds out how the plain transaction has ended, if a store's statement in it failed for that reason.
    pub(super) async fn early_end(&mut self, source: &sqlx::Error) -> Option<StoreError> {
        let transaction = self.transaction.filter(|it| it.is_plain && has_ended(source))?;
        Some(self.clean_up(transaction).await.map_or_else(|error| error, Ended::error))
    }

    /// Rolls back, and returns how the transaction had ended before that.
    pub(super) async fn roll_back_plain(
        &mut self,
        transaction: Transaction,
    ) -> Result<Option<Ended>, StoreError> {
        if self.plain.ended.is_some() {
            return Ok(self.plain.ended);
        }
        let statements = [RELEASE, ROLLBACK, &self.shared.sql.after_handler].map(str::to_owned);
        match self.execute(&statements).await.result {
            Ok(_) => Ok(None),
            Err(source) if has_ended(&source) => self.clean_up(transaction).await.map(Some),
            Err(source) => Err(rollback_error(source)),
        }
    }

    /// Rolls back what a handler wrote after the end of the transaction, and deletes the claims that it committed for handlers
    /// which have not started.
    async fn clean_up(&mut self, transaction: Transaction) -> Result<Ended, StoreError> {
        // The server's own rollback leaves the access mode unchanged, and a handler's statement applies the session's.
        let is_by_handler = loop {
            match self.execute(&[WRITE_PROBE.to_owned()]).await.result {
                Ok(_) => break false,
                Err(source) => match fault::number(&source) {
                    Some(fault::READ_ONLY_TRANSACTION) => break true,
                    // The response to the rollback that sqlx queues for a dropped nested transaction.
                    Some(fault::NO_SUCH_SAVEPOINT) => {}
                    _ => return Err(rollback_error(source)),
                },
            }
        };
        let restore = [ROLLBACK, &self.shared.sql.after_handler].map(str::to_owned);
        self.execute(&restore).await.result.map_err(rollback_error)?;
        let ended = if self.find_committed(transaction).await.map_err(rollback_error)? {
            Ended::Committed
        } else if is_by_handler {
            Ended::RolledBack
        } else {
            Ended::Conflict
        };
        Ok(*self.plain.ended.insert(ended))
    }

    /// Returns whether the claims are committed. It locks no row unless they are, because others may have claimed the ids since.
    async fn find_committed(&mut self, transaction: Transaction) -> Result<bool, sqlx::Error> {
        let mut is_committed = false;
        let running = self.plain.running.take();
        for (consumer, ids) in std::mem::take(&mut self.plain.claims) {
            let held = transaction.holds(&consumer, &Vec::from_iter(&ids));
            if self.try_script(&format!("SELECT 1 FROM {{messages}} WHERE {held}")).await?.is_empty() {
                continue;
            }
            is_committed = true;
            let Some(running) = running.as_ref().filter(|_| transaction.has_unfinished) else {
                continue;
            };
            let delete = |id| {
                format!("DELETE FROM {{messages}} WHERE {}", transaction.holds_unfinished(&consumer, id))
            };
            let deletes = Vec::from_iter(ids.iter().filter(|id| *id != running).map(delete));
            if !deletes.is_empty() {
                self.try_script(&deletes.join("; ")).await?;
            }
        }
        Ok(is_committed)
    }
}

fn has_ended(error: &sqlx::Error) -> bool {
    matches!(fault::number(error), Some(fault::NO_SUCH_SAVEPOINT | fault::READ_ONLY_TRANSACTION))
}

pub(super) fn rollback_error(source: sqlx::Error) -> StoreError {
    fault::with_fault(Fault::Unavailable, "rollback", source)
}
