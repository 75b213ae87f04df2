//! `FailureSession` for SQLite.

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::Session as _;

use super::session::SqliteSession;
use crate::dialect::forwarding::impl_failure_session;
use crate::executor::Executor as _;
use crate::failures::storing;
use crate::session::Phase;

impl_failure_session!(SqliteSession);

impl SqliteSession {
    async fn remove_rows(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        const CALL: &str = "removing handled messages from the failure table";
        self.phase.expect(&[Phase::Open], CALL)?;
        self.between_handlers().await?;
        let removed =
            self.write(CALL, &format!("{} RETURNING id", storing::remove(self.dialect(), rows)), &[]).await?;
        Ok(removed.iter().filter_map(|row| row.int(0)).collect())
    }
}
