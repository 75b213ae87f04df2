//! Proving and committing a session's transaction. [`proof`] explains the statements.

use aftercommit_core::{ConsumerName, MessageId};
use aftercommit_inbox::{Fault, StoreError};
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgTransactionManager;
use sqlx_core::transaction::TransactionManager as _;

use super::PgSession;
use crate::dialect::postgres::driver::within;
use crate::dialect::postgres::fault;
use crate::dialect::postgres::proof::{self, Violation};
use crate::dialect::postgres::statements::safe;
use crate::session::Phase;

const PROOF: &str = "the last statement";

/// How many transactions use the full proof after an inconclusive quick one. The cause may be permanent, and each
/// inconclusive proof is an error in the server's log.
const FULL_PROOFS: u32 = 1_000;

impl PgSession {
    /// Proves and commits, in one round trip where the quick proof applies.
    pub(super) async fn finish(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        if self.full_proofs_left > 0 {
            self.full_proofs_left -= 1;
        } else if self.claims.are_counted {
            if self.commit_with_quick_proof(ids).await? {
                return Ok(());
            }
            self.full_proofs_left = FULL_PROOFS;
        }
        self.full_proof(consumer, ids).await?;
        self.commit_proved().await
    }

    /// Returns `false`, with the transaction still open, if the proof was inconclusive.
    async fn commit_with_quick_proof(&mut self, ids: &[&MessageId]) -> Result<bool, StoreError> {
        self.check_locally(ids)?;
        let sql = safe(if self.is_batch { &self.protocol.finish_batch } else { &self.protocol.finish_one });
        // sqlx will count the transaction as still open.
        self.close_on_drop();
        let mut completed = 0;
        let answer = within(self.enter(), proof::run(self.conn(), sql, &mut completed)).await;
        if completed >= proof::QUICK_STATEMENTS {
            self.leave("commit", answer, fault::of_commit, Phase::Rest)?;
        } else if answer.as_ref().is_err_and(proof::is_inconclusive) {
            let answer = within(self.enter(), proof::run(self.conn(), proof::UNDO_QUICK, &mut 0)).await;
            self.leave(PROOF, answer, proof::fault, Phase::Open)?;
            return Ok(false);
        } else {
            self.leave_check("commit", answer, proof::fault_with_commit, Phase::Rest).await?;
        }
        Ok(true)
    }

    pub(super) async fn full_proof(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.check_locally(ids)?;
        // This must come first: outside a transaction, the second claim would commit by itself.
        let sql = safe(&self.protocol.check);
        let answer = within(self.enter(), proof::run(self.conn(), sql, &mut 0)).await;
        self.leave_check(PROOF, answer, proof::fault, Phase::Open).await?;
        if self.claim_with(safe(&self.protocol.claim), consumer, ids).await?.contains(&true) {
            return Err(self.broken(Phase::Failed, Violation::ClaimMissing.description()));
        }
        self.phase = Phase::Proved;
        Ok(())
    }

    // sqlx does not expose the command tag, by which PostgreSQL reports that COMMIT became ROLLBACK. That happens only in a
    // transaction that had already failed, and the proof has just succeeded in this one.
    pub(super) async fn commit_proved(&mut self) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Proved], "commit")?;
        let limit = self.enter();
        let answer = if self.is_batch {
            self.close_on_drop();
            let sql = safe(&self.protocol.commit_batch);
            within(limit, proof::run(self.conn(), sql, &mut 0)).await
        } else {
            within(limit, PgTransactionManager::commit(self.conn())).await
        };
        self.leave("commit", answer, fault::of_commit, Phase::Rest)
    }

    /// The part of the proof that needs no server.
    fn check_locally(&mut self, ids: &[&MessageId]) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Open, Phase::Proved], PROOF)?;
        self.at_top(PROOF)?;
        if self.claims.held != ids.len() {
            return Err(self.broken(Phase::Failed, Violation::ClaimMissing.description()));
        }
        Ok(())
    }

    /// [`leave`](Self::leave) for a statement that fails when it finds a [`Violation`].
    pub(super) async fn leave_check(
        &mut self,
        call: &'static str,
        answer: Result<(), sqlx::Error>,
        classify: fn(&sqlx::Error) -> Fault,
        then: Phase,
    ) -> Result<(), StoreError> {
        let Some(violation) = answer.as_ref().err().and_then(Violation::of) else {
            return self.leave(call, answer, classify, then);
        };
        if violation == Violation::NotDurable {
            let answer = within(self.enter(), proof::is_unsafe_by_default(self.conn())).await;
            if self.leave("checking synchronous_commit", answer, fault::of_statement, Phase::Failed)? {
                let what = "a COMMIT can vanish: synchronous_commit was lowered for this server, database or role: \
                    set it to on again, and reload";
                return Err(StoreError::new(Fault::Unsafe, what));
            }
        }
        let phase = if violation == Violation::Ended { Phase::Dead } else { Phase::Failed };
        Err(self.broken(phase, violation.description()))
    }

    /// Rolls back after a failed handler, and fails if that handler had ended the transaction.
    pub(super) async fn expect_uncommitted(&mut self) -> Result<(), StoreError> {
        let sql = proof::was_committed(&self.installed.tables, &self.claims, self.protocol.is_dedicated);
        let query = sqlx::raw_sql(AssertSqlSafe(sql));
        let answer = within(self.enter(), query.fetch_all(self.conn())).await;
        if answer.as_ref().is_ok_and(|rows| !rows.is_empty()) {
            return Err(self.broken(Phase::Dead, Violation::Ended.description()));
        }
        self.leave_check("rollback", answer.map(drop), fault::of_statement, Phase::Open).await
    }
}
