//! `FailureSession` for MySQL.

use aftercommit_core::{Fault, StoreError};

use super::driver::decode;
use super::fault;
use super::session::MySqlSession;
use super::syntax::NO_OP;
use crate::dialect::forwarding::impl_failure_session;
use crate::session::Phase;

impl_failure_session!(MySqlSession);

impl MySqlSession {
    /// It reads each row by its id alone. At the handler's isolation level, any other access may lock gaps.
    async fn remove_rows(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        const CALL: &str = "removing handled messages from the failure table";
        self.current(&[Phase::Open], CALL)?;
        let remove = |id| {
            let row = format!("FROM {{failures}} WHERE id = {id} AND state <> 'dead'");
            format!("SELECT id {row} LIMIT 1 FOR UPDATE; DELETE {row}; ")
        };
        let sql = self.shared.tables.fill(&(String::from_iter(rows.iter().map(remove)) + NO_OP));
        let response = self.send(sql).await.and_then(decode);
        let removed = match response {
            // A missing privilege affects every row, so it must not spend attempts.
            Err(source) if fault::of_statement(&source) == Fault::Refused => {
                self.phase.finish(Err(fault::with_fault(Fault::Schema, CALL, source)), Phase::Open)
            }
            response => self.finish_in_transaction(CALL, response, Phase::Open).await,
        };
        Ok(removed?.iter().filter_map(|row| row.int(0)).collect())
    }
}
