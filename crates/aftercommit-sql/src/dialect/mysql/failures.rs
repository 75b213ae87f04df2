//! `FailureSession` for MySQL.

use aftercommit_inbox::failures::{FailureSession, KeyId, Record, Scope, Transition};
use aftercommit_inbox::{Fault, StoreError};
use async_trait::async_trait;

use super::executor::{NO_OP, decode};
use super::fault;
use super::session::MySqlSession;
use crate::failures::storing;
use crate::session::Phase;

#[async_trait]
impl FailureSession for MySqlSession {
    async fn store(
        &mut self,
        scope: &Scope,
        record: &Record,
        row: Option<i64>,
        transition: &Transition,
    ) -> Result<(), StoreError> {
        storing::store(self, scope, record, row, transition).await
    }

    async fn blocked(&mut self, scope: &Scope, keys: &[KeyId]) -> Result<Vec<KeyId>, StoreError> {
        storing::blocked(self, scope, keys).await
    }

    async fn append(&mut self, scope: &Scope, records: &[Record]) -> Result<bool, StoreError> {
        storing::append(self, scope, records).await
    }

    /// It reads each row by its id alone. At the handler's isolation level, any other access may lock gaps.
    async fn remove(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        const CALL: &str = "removing handled messages from the failure table";
        self.current(&[Phase::Open], CALL)?;
        let remove = |id| {
            let row = format!("FROM {{failures}} WHERE id = {id} AND state <> 'dead'");
            format!("SELECT id {row} LIMIT 1 FOR UPDATE; DELETE {row}; ")
        };
        let sql = self.shared.tables.fill(&(String::from_iter(rows.iter().map(remove)) + NO_OP));
        let removed =
            self.send(sql).await.and_then(decode).map_err(|source| match fault::of_statement(&source) {
                // A missing privilege affects every row, so it must not spend attempts.
                Fault::Refused => fault::with_fault(Fault::Schema, CALL, source),
                fault => fault::with_fault(fault, CALL, source),
            });
        Ok(self.phase.finish(removed, Phase::Open)?.iter().filter_map(|row| row.int(0)).collect())
    }
}
