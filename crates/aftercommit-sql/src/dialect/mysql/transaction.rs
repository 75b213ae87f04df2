//! A handler's transaction: its claims, its proof and its end.
//!
//! On request it is an XA transaction, which commits in one phase, so it is never prepared and ends with its connection like any other. While
//! it is active, the server refuses COMMIT, ROLLBACK and every statement that commits implicitly. Once the server has rolled it back, as after a
//! deadlock, it refuses every write until the store ends it. Only the store knows its id, so a handler cannot. A [plain](super::plain)
//! transaction, which is the default, detects what XA prevents.
//!
//! Each claim carries the transaction's random token. It tells new claims from duplicates whether or not the pool counts found rows, and
//! the proof counts the claims that still have it. These statements run under the application's settings, so they depend on none.

use std::time::Instant;

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::store::{InboxRecord, NextClaim};
use futures_util::TryStreamExt as _;
use sqlx::mysql::MySqlTransactionManager;
use sqlx::{AssertSqlSafe, SqlSafeStr as _};
use sqlx_core::transaction::TransactionManager as _;

use super::claims::{PREPARED_CLAIM, PREPARED_PROOF, SAVEPOINT, Transaction, prepare};
use super::driver::decode;
use super::fault;
use super::plain::{Ended, Plain, rollback_error};
use super::session::MySqlSession;
use super::statements::{IS_READ_ONLY, SHORT_LOCK_TIMEOUT};
use super::syntax::NO_OP;
use crate::session::{IN_TRANSACTION, NestingChecks as _, Phase, claim_results, ids_of};
use crate::timeout::with_timeout;

const PROOF: &str = "the proof";

const CLAIM_MISSING: &str =
    "the transaction does not hold exactly what it claimed; a handler must not write to the inbox tables";

type Claims<'a> = (&'a ConsumerName, &'a [&'a MessageId]);
type NewClaims<'a> = (&'a ConsumerName, &'a [InboxRecord]);

/// The response to a query of several statements.
pub(super) struct Response {
    /// How many statements succeeded.
    completed: usize,
    /// The row count of the last statement that affected any row.
    pub(super) result: Result<u64, sqlx::Error>,
}

impl MySqlSession {
    pub(super) async fn execute(&mut self, statements: &[String]) -> Response {
        let sql = self.shared.tables.fill(&statements.join("; "));
        let limit = self.start_call();
        let mut completed = 0;
        let results =
            sqlx::raw_sql(AssertSqlSafe(sql)).execute_many(self.conn()).try_fold(0, |earlier, done| {
                completed += 1;
                std::future::ready(Ok(if done.rows_affected() == 0 { earlier } else { done.rows_affected() }))
            });
        let result = with_timeout(limit, results).await;
        Response { completed, result }
    }

    /// Returns the handler's transaction, if a call may continue it.
    pub(super) fn current(
        &mut self,
        phases: &[Phase],
        call: &'static str,
    ) -> Result<Transaction, StoreError> {
        self.phase.expect(phases, call)?;
        self.expect_top_level(call)?;
        self.transaction.ok_or_else(|| {
            self.abort(Phase::Failed, format!("{call} was called outside a handler's transaction"))
        })
    }

    /// [`finish_call`](Self::finish_call) for a statement that follows a handler, which may have ended the transaction.
    pub(super) async fn finish_in_transaction<T: Send>(
        &mut self,
        call: &'static str,
        response: Result<T, sqlx::Error>,
        then: Phase,
    ) -> Result<T, StoreError> {
        if let Err(source) = &response
            && let Some(error) = self.early_end(source).await
        {
            return self.phase.finish(Err(error), then);
        }
        self.finish_call(call, response, then)
    }

    fn set_transaction(&mut self, transaction: Option<Transaction>) {
        self.transaction = transaction;
        self.plain = Plain::default();
        self.arguments = None;
    }

    /// Begins a transaction and claims the ids, in one round trip unless sqlx must count the transaction. Its depth stays at one
    /// afterwards, so that a handler's `begin()` creates a savepoint.
    pub(super) async fn start(&mut self, claim: Option<NewClaims<'_>>) -> Result<Vec<bool>, StoreError> {
        self.phase.expect(&[Phase::Idle], "begin")?;
        let transaction = Transaction::new(&self.shared.options);
        self.set_transaction(Some(transaction));
        let mut statements = [vec![self.shared.sql.before_handler.clone()], transaction.begin()].concat();
        if self.depth() == 0 {
            let sql = AssertSqlSafe(std::mem::take(&mut statements).join("; ")).into_sql_str();
            let response =
                with_timeout(self.start_call(), MySqlTransactionManager::begin(self.conn(), Some(sql))).await;
            self.finish_call("begin", response, Phase::Open)?;
        }
        self.claim_after(statements, transaction, claim, Some(self.shared.sql.after_claim.clone())).await
    }

    /// Runs the statements, the claim if it has ids, and `last`.
    pub(super) async fn claim_after(
        &mut self,
        mut statements: Vec<String>,
        transaction: Transaction,
        claim: Option<NewClaims<'_>>,
        last: Option<String>,
    ) -> Result<Vec<bool>, StoreError> {
        let claim = claim.filter(|(_, records)| !records.is_empty());
        statements.extend(claim.map(|(consumer, records)| transaction.claim(consumer, records)));
        statements.extend(last);
        if statements.is_empty() {
            return Ok(Vec::new());
        }
        let response = self.execute(&statements).await.result;
        let affected = self.finish_call("claim", response, Phase::Open)?;
        match claim {
            Some((consumer, records)) => self.read_claims(consumer, &ids_of(records), affected).await,
            None => Ok(Vec::new()),
        }
    }

    /// Returns which ids the last claim has inserted, given the number of rows that it `affected`.
    pub(super) async fn read_claims(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        affected: u64,
    ) -> Result<Vec<bool>, StoreError> {
        let mut transaction = self.current(&[Phase::Open], "claim")?;
        let mut results = vec![true; ids.len()];
        if usize::try_from(affected) != Ok(ids.len()) || ids.windows(2).any(|pair| pair[0] == pair[1]) {
            let sql = self.shared.tables.fill(&transaction.read_claims(consumer, ids));
            let response = self.send(sql).await.and_then(decode);
            let rows = self.finish_call("claim", response, Phase::Open)?;
            if !rows.iter().all(|row| row.is_true(1)) {
                return self.phase.finish(Err(Ended::Committed.error()), Phase::Failed);
            }
            results = claim_results(ids, rows.iter().map(|row| row.string(0)).collect());
        }
        if transaction.is_plain {
            let new = ids.iter().zip(&results).filter(|(_, is_new)| **is_new).map(|(id, _)| (*id).clone());
            self.plain.claims.push((consumer.clone(), new.collect()));
        }
        transaction.held += results.iter().filter(|is_new| **is_new).count();
        transaction.has_duplicate |= results.contains(&false);
        self.transaction = Some(transaction);
        Ok(results)
    }

    /// One statement for each id, because a DELETE of several may scan and lock the records of other transactions.
    pub(super) async fn delete_claims(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        let mut transaction = self.current(&[Phase::Open], "unclaim")?;
        let deletes = ids
            .iter()
            .map(|id| format!("DELETE FROM {{messages}} WHERE {}; ", transaction.holds(consumer, &[id])));
        let sql = AssertSqlSafe(self.shared.tables.fill(&(String::from_iter(deletes) + NO_OP)));
        let response = with_timeout(self.start_call(), sqlx::raw_sql(sql).execute(self.conn())).await;
        let deleted = self.finish_in_transaction("unclaim", response, Phase::Open).await?.rows_affected();
        if usize::try_from(deleted) != Ok(ids.len()) {
            return Err(self.abort(Phase::Failed, "unclaim: this transaction did not claim every id"));
        }
        transaction.held = transaction.held.saturating_sub(ids.len());
        self.transaction = Some(transaction);
        Ok(())
    }

    /// Does the part of the proof that needs no server, and returns the statements of the rest.
    fn proof(&mut self, consumer: &ConsumerName, ids: &[&MessageId]) -> Result<Vec<String>, StoreError> {
        let transaction = self.current(&[Phase::Open, Phase::Proved], PROOF)?;
        if transaction.held != ids.len() {
            return Err(self.abort(Phase::Failed, CLAIM_MISSING));
        }
        let proof = match &self.arguments {
            Some((name, id)) if name == consumer && ids == [id] => PREPARED_PROOF.to_owned(),
            _ => transaction.proof(consumer, ids, &self.may_commit()),
        };
        Ok([transaction.finish(consumer, ids), vec![proof]].concat())
    }

    fn may_commit(&self) -> String {
        format!("{} AND {IS_READ_ONLY} = 0", self.shared.sql.is_durable)
    }

    pub(super) async fn run_proof(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        let mut proof = self.proof(consumer, ids)?;
        // For a rollback or another proof.
        proof.extend(self.shared.options.is_plain.then(|| SAVEPOINT.to_owned()));
        let result = match self.execute(&proof).await.result {
            Ok(_) => Ok(()),
            Err(source) => Err(self.proof_error(source, Some((consumer, ids))).await),
        };
        self.phase.finish(result, Phase::Proved)
    }

    /// Finds out which part of the proof of these claims has failed.
    async fn proof_error(&mut self, source: sqlx::Error, claims: Option<Claims<'_>>) -> StoreError {
        if let Some(error) = self.early_end(&source).await {
            return error;
        }
        let (Some(transaction), Some((consumer, ids)), Some(fault::OUT_OF_RANGE)) =
            (self.transaction, claims, fault::number(&source))
        else {
            return fault::error(PROOF, source);
        };
        let mut parts = Vec::from_iter(transaction.is_plain.then(|| SAVEPOINT.to_owned()));
        parts.extend([self.shared.sql.require_durable.clone(), transaction.proof(consumer, ids, "true")]);
        match self.execute(&parts).await.result {
            Ok(_) => StoreError::new(Fault::Unavailable, format!("{PROOF} failed: {}", fault::READ_ONLY)),
            Err(source) if fault::number(&source) == Some(fault::OUT_OF_RANGE) => {
                StoreError::new(Fault::Aborted, CLAIM_MISSING)
            }
            Err(source) => fault::error(PROOF, source),
        }
    }

    /// Proves, commits and claims the next id, in one round trip.
    pub(super) async fn finish(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
        next: &mut NextClaim<'_>,
    ) -> Result<(), StoreError> {
        let proof = self.proof(consumer, ids)?;
        let next = if ids.len() == 1 { next() } else { None };
        self.commit_after(proof, Some((consumer, ids)), next).await
    }

    /// `statements` prove the `claims`, unless an earlier call has.
    pub(super) async fn commit_after(
        &mut self,
        mut statements: Vec<String>,
        claims: Option<Claims<'_>>,
        next: Option<InboxRecord>,
    ) -> Result<(), StoreError> {
        let ending = self.current(&[Phase::Open, Phase::Proved], "commit")?;
        let next = match (claims, next) {
            (Some((consumer, _)), Some(record)) => {
                Some((Transaction::new(&self.shared.options), consumer, record))
            }
            _ => None,
        };
        statements.extend(ending.commit(next.is_some()));
        let through_commit = statements.len();
        let mut through_prepare = None;
        if let Some((next, consumer, record)) = &next {
            statements.push(next.follow());
            if self.is_prepared.is_none() {
                statements.extend(prepare(&self.shared.tables, &self.may_commit()));
                through_prepare = Some(statements.len());
            }
            let has_failed_to_prepare = self.is_prepared == Some(false);
            statements.extend(if has_failed_to_prepare {
                [SHORT_LOCK_TIMEOUT.to_owned(), next.claim(consumer, std::slice::from_ref(record))]
            } else {
                [
                    format!("{SHORT_LOCK_TIMEOUT}, {}", next.arguments(consumer, record)),
                    PREPARED_CLAIM.to_owned(),
                ]
            });
            statements.push(self.shared.sql.after_claim.clone());
        } else {
            statements.push(self.shared.sql.after_handler.clone());
        }
        let started = Instant::now();
        let Response { completed, result } = self.execute(&statements).await;
        if completed >= through_commit {
            self.set_transaction(next.as_ref().map(|(next, ..)| *next));
            if self.is_prepared.is_none() {
                self.is_prepared = through_prepare.map(|count| completed >= count);
            }
        }
        match (result, next) {
            (Err(source), _) if completed < through_commit => {
                let may_have_committed =
                    completed + 1 == through_commit || fault::of_statement(&source) == Fault::Unavailable;
                let error = if may_have_committed {
                    commit_error(source)
                } else {
                    self.proof_error(source, claims).await
                };
                return self.phase.finish(Err(error), Phase::Failed);
            }
            (Ok(affected), Some((_, consumer, InboxRecord { id, .. }))) => {
                let is_prepared = self.is_prepared.unwrap_or(false);
                self.arguments = is_prepared.then(|| (consumer.clone(), id.clone()));
                self.phase = Phase::Open;
                self.claimed_ahead = Some((id, affected));
            }
            (Ok(_), None) => self.phase = Phase::Idle,
            // COMMIT has succeeded, so the next call reports a lost connection.
            (Err(source), Some(_))
                if fault::of_statement(&source) != Fault::Unavailable
                    || fault::number(&source) == Some(fault::TOO_MANY_PREPARED) =>
            {
                drop(self.roll_back().await)
            }
            (Err(_), _) => self.phase = Phase::Dead,
        }
        if ending.has_duplicate && ending.held == 0 {
            self.confirm_duplicate().await
        } else {
            self.confirm_commit(started).await
        }
    }

    pub(super) async fn roll_back(&mut self) -> Result<(), StoreError> {
        self.claimed_ahead = None;
        self.had_conflict = false;
        while self.depth() > IN_TRANSACTION {
            MySqlTransactionManager::start_rollback(self.conn());
        }
        let Some(transaction) = self.transaction.take() else {
            let response = self.send(self.shared.sql.rollback.clone()).await;
            return self.finish_call("rollback", response.map(drop), Phase::Idle);
        };
        let ended = if transaction.is_plain {
            self.roll_back_plain(transaction).await
        } else {
            self.roll_back_xa(transaction).await
        };
        self.had_conflict = matches!(ended, Ok(Some(Ended::Conflict)));
        if let Some(ended) = self.phase.finish(ended, Phase::Idle)?.filter(|_| !self.had_conflict) {
            // The handler may have left the connection in any state.
            self.phase = Phase::Dead;
            return Err(ended.error());
        }
        if transaction.has_duplicate { self.confirm_duplicate().await } else { Ok(()) }
    }

    async fn roll_back_xa(&mut self, transaction: Transaction) -> Result<Option<Ended>, StoreError> {
        let statements =
            [transaction.xa("END"), transaction.xa("ROLLBACK"), self.shared.sql.after_handler.clone()];
        let mut response = self.execute(&statements).await;
        // XA END fails once the server has rolled back.
        let had_conflict = response.completed == 0
            && response.result.as_ref().is_err_and(|error| fault::of_statement(error) == Fault::Conflict);
        if had_conflict {
            response = self.execute(&statements[1..]).await;
        }
        response.result.map(|_| had_conflict.then_some(Ended::Conflict)).map_err(rollback_error)
    }
}

/// MySQL has no deferred constraints, so only a conflict proves that COMMIT has failed.
fn commit_error(source: sqlx::Error) -> StoreError {
    let is_conflict = fault::of_handler(&source) == Some(Fault::Conflict);
    fault::with_fault(if is_conflict { Fault::Conflict } else { Fault::Unknown }, "commit", source)
}
