//! `FailureSession` for PostgreSQL.

use aftercommit_core::{Fault, StoreError};
use sqlx::{AssertSqlSafe, Row as _};

use super::PgSession;
use crate::dialect::forwarding::impl_failure_session;
use crate::dialect::postgres::driver::with_timeout;
use crate::dialect::postgres::proof;
use crate::dialect::postgres::removal::Preparation;
use crate::session::{NestingChecks as _, Phase};

impl_failure_session!(PgSession);

impl PgSession {
    async fn remove_rows(&mut self, rows: &[i64]) -> Result<Vec<i64>, StoreError> {
        const CALL: &str = "removing handled messages from the failure table";
        self.phase.expect(&[Phase::Open], CALL)?;
        self.expect_top_level(CALL)?;
        if self.removal == Preparation::Unused {
            self.removal = Preparation::Wanted;
        }
        let is_prepared = self.removal == Preparation::Done;
        let sql =
            AssertSqlSafe(self.protocol.removal.call(is_prepared, &self.installed.tables, &self.role, rows));
        let response = with_timeout(self.start_call(), sqlx::raw_sql(sql).fetch_all(self.conn())).await;
        let removed = response.and_then(|rows| rows.iter().map(|row| row.try_get(0)).collect());
        // A missing privilege affects every row, so it must not spend attempts.
        let classify = |error: &sqlx::Error| match proof::fault(error) {
            Fault::Refused => Fault::Schema,
            other => other,
        };
        self.finish_check(CALL, removed, classify, Phase::Open).await
    }
}
