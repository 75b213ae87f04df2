//! Proving and committing a session's transaction. [`proof`] explains the statements.

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::store::NextClaim;
use sqlx::postgres::PgTransactionManager;
use sqlx::{AssertSqlSafe, Row as _, SqlSafeStr as _};
use sqlx_core::transaction::TransactionManager as _;

use super::PgSession;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::fault;
use crate::dialect::postgres::proof::{self, Claims, Violation};
use crate::dialect::postgres::protocol::claim_arguments;
use crate::dialect::postgres::removal::Preparation;
use crate::dialect::postgres::warnings::{self, Warned};
use crate::session::{NestingChecks as _, Phase, untyped};

const PROOF: &str = "the proof";

/// How many transactions use the full proof after an inconclusive quick one. The cause may be permanent, and each
/// inconclusive proof is an error in the server's log.
const FULL_PROOFS: u32 = 1_000;

impl PgSession {
    /// Proves and commits, in one round trip where the quick proof applies.
    pub(super) async fn finish(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        next: &mut NextClaim<'_>,
    ) -> Result<(), StoreError> {
        if self.full_proofs_left > 0 {
            self.full_proofs_left -= 1;
        } else if self.claims.are_counted {
            if self.commit_with_quick_proof(consumer, ids, next).await? {
                return Ok(());
            }
            self.full_proofs_left = FULL_PROOFS;
        }
        self.full_proof(consumer, ids).await?;
        self.commit_proved().await
    }

    /// Returns `false`, with the transaction still open, if the proof was inconclusive.
    async fn commit_with_quick_proof(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        next: &mut NextClaim<'_>,
    ) -> Result<bool, StoreError> {
        self.check_locally(ids)?;
        // Behind a pooler, a client that is always in a transaction would keep its server connection from the others.
        let may_claim = self.is_prepared && !self.is_batch && self.removal != Preparation::Wanted;
        let next = if may_claim { next() } else { None };
        let next = next.map(|record| (claim_arguments(consumer, &record), record.id));
        let finish = if self.is_batch { &self.protocol.finish_batch } else { &self.protocol.finish_one };
        let sql = match &next {
            None => finish.clone(),
            Some((arguments, _)) => {
                let begin = self.time_settings.after(&self.protocol.begin_one);
                let claim = self.protocol.claim_one(true, &self.installed.tables, arguments);
                AssertSqlSafe([finish.as_str(), begin.as_str(), &claim].join("; ")).into_sql_str()
            }
        };
        // sqlx will count the transaction as still open.
        self.close_on_drop();
        let mut completed = Vec::new();
        let response =
            with_timeout(self.start_call(), proof::run_to_commit(self.conn(), sql, &mut completed)).await;
        let has_begun_next = completed.len() > proof::QUICK_STATEMENTS;
        let warned = if has_begun_next && let Some((arguments, id)) = next {
            if matches!(response, Ok(Warned::No)) {
                let is_new = matches!(completed[..], [.., 1, _]);
                self.phase = Phase::Open;
                self.claims = Claims::single(arguments, is_new);
                self.claimed_ahead = Some((id, is_new));
                return Ok(true);
            }
            // COMMIT has succeeded, but an error of the claim hides whether it warned.
            self.roll_back_claim_ahead(|_| Fault::Unknown).await?;
            Warned::Unknown
        } else if completed.len() >= proof::QUICK_STATEMENTS {
            self.finish_call("commit", response, fault::of_commit, Phase::Idle)?
        } else if response.as_ref().is_err_and(proof::is_inconclusive) {
            let response = with_timeout(self.start_call(), proof::run(self.conn(), proof::UNDO)).await;
            self.finish_call(PROOF, response, proof::fault, Phase::Open)?;
            return Ok(false);
        } else {
            self.finish_check("commit", response, proof::fault_with_commit, Phase::Idle).await?
        };
        self.confirm_commit(warned).await?;
        Ok(true)
    }

    /// Unlike [`rollback`](aftercommit_inbox::driver::Session::rollback), it has no handler's work to inspect.
    pub(super) async fn roll_back_claim_ahead(
        &mut self,
        classify: fn(&sqlx::Error) -> Fault,
    ) -> Result<(), StoreError> {
        let response = with_timeout(self.start_call(), proof::run(self.conn(), "ROLLBACK")).await;
        self.finish_call("rollback", response, classify, Phase::Idle)
    }

    pub(super) async fn full_proof(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        self.check_locally(ids)?;
        // This must come first: outside a transaction, the second claim would commit by itself.
        let sql = self.protocol.check.clone();
        let response = with_timeout(self.start_call(), sqlx::raw_sql(sql).fetch_all(self.conn())).await;
        let response = response
            .and_then(|rows| Ok((rows.len() > 1, rows.last().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?)));
        let (has_standbys, handler_role): (_, String) =
            self.finish_check(PROOF, response, proof::fault, Phase::Open).await?;
        self.claims.has_standbys = has_standbys;
        let own_role = self.role.clone();
        self.switch_role(&handler_role, &own_role).await?;
        if self.claim_with(self.protocol.claim.clone(), consumer, &untyped(ids)).await?.contains(&true) {
            return Err(self.abort(Phase::Failed, Violation::ClaimMissing.description()));
        }
        self.switch_role(&own_role, &handler_role).await?;
        self.phase = Phase::Proved;
        Ok(())
    }

    // sqlx does not expose the command tag, by which PostgreSQL reports that COMMIT became ROLLBACK. That happens only in a
    // transaction that had already failed, and the proof has just succeeded in this one.
    pub(super) async fn commit_proved(&mut self) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Proved], "commit")?;
        let limit = self.start_call();
        let has_standbys = self.claims.has_standbys;
        let commit = with_timeout(limit, async {
            if self.is_batch {
                self.close_on_drop();
                let sql = self.protocol.commit_batch.clone();
                proof::run(self.conn(), sql).await
            } else {
                PgTransactionManager::commit(self.conn()).await
            }
        });
        let response =
            if has_standbys { warnings::detect(commit).await } else { commit.await.map(|()| Warned::No) };
        let warned = self.finish_call("commit", response, fault::of_commit, Phase::Idle)?;
        self.confirm_commit(warned).await
    }

    /// Commits a transaction of the store's own statements, with the guarantees of a handler's.
    pub(in crate::dialect::postgres) async fn commit_durably(
        &mut self,
        call: &'static str,
    ) -> Result<(), StoreError> {
        let sql = AssertSqlSafe(format!("{}; COMMIT", self.durability_check()));
        let response =
            with_timeout(self.start_call(), proof::run_to_commit(self.conn(), sql, &mut Vec::new())).await;
        if response.as_ref().err().and_then(Violation::of) == Some(Violation::NotDurable) {
            return self
                .phase
                .finish(Err(StoreError::new(Fault::Unsafe, proof::LOWERED_BY_OPERATOR)), Phase::Failed);
        }
        let warned = self.finish_call(call, response, fault::of_commit, Phase::Idle)?;
        self.confirm_commit(warned).await
    }

    /// The part of the proof that needs no server.
    fn check_locally(&mut self, ids: &[&MessageId]) -> Result<(), StoreError> {
        self.phase.expect(&[Phase::Open, Phase::Proved], PROOF)?;
        self.expect_top_level(PROOF)?;
        if self.claims.held != ids.len() {
            return Err(self.abort(Phase::Failed, Violation::ClaimMissing.description()));
        }
        Ok(())
    }

    /// [`finish_call`](Self::finish_call) for a statement that fails when it finds a [`Violation`].
    pub(super) async fn finish_check<T>(
        &mut self,
        call: &'static str,
        response: Result<T, sqlx::Error>,
        classify: fn(&sqlx::Error) -> Fault,
        then: Phase,
    ) -> Result<T, StoreError> {
        let Some(violation) = response.as_ref().err().and_then(Violation::of) else {
            return self.finish_call(call, response, classify, then);
        };
        if violation == Violation::NotDurable {
            let response = with_timeout(self.start_call(), proof::is_lowered_by_handler(self.conn())).await;
            let call = "checking synchronous_commit";
            if !self.finish_call(call, response, fault::of_statement, Phase::Failed)? {
                return Err(StoreError::new(Fault::Unsafe, proof::LOWERED_BY_OPERATOR));
            }
        }
        let phase = if violation == Violation::Ended { Phase::Dead } else { Phase::Failed };
        Err(self.abort(phase, violation.description()))
    }

    /// Rolls back after a failed handler, and fails if that handler had ended the transaction.
    pub(super) async fn expect_uncommitted(&mut self) -> Result<(), StoreError> {
        let sql = proof::was_committed(&self.installed.tables, &self.claims, self.protocol.is_dedicated);
        let query = sqlx::raw_sql(AssertSqlSafe(sql));
        let response = with_timeout(self.start_call(), query.fetch_all(self.conn())).await;
        if response.as_ref().is_ok_and(|rows| !rows.is_empty()) {
            return Err(self.abort(Phase::Dead, Violation::Ended.description()));
        }
        self.finish_check("rollback", response.map(drop), fault::of_statement, Phase::Open).await
    }
}
