//! Leases in PostgreSQL.
//!
//! The statements are not prepared. The lease table is small but churns, and a cached plan from just after a vacuum would scan
//! all its dead rows.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld};
use async_trait::async_trait;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;

use super::inbox::PgInbox;
use super::installation::Installation;
use super::prepared::{Literal, inline};
use super::session::PgSession;
use super::statements::{claim_lock_timeout, set_local};
use super::syntax::DIALECT;
use super::{fault, standalone};
use crate::dialect::forwarding::impl_lease_store;
use crate::lease::{acquisitions, complete_all, not_held};

fn literals(key: &LeaseKey) -> [Literal; 3] {
    [key.consumer.as_str(), key.id.as_str(), &key.token].map(Literal::text)
}

fn sql(installed: &Installation, template: &str, key: &LeaseKey, duration: Duration) -> String {
    let [consumer, id, token] = literals(key);
    inline(template, &installed.tables, &[consumer, id, token, Literal::seconds(duration)])
}

/// For a statement whose `$1` is rows. They are sorted, so that concurrent acquisitions cannot deadlock.
fn sql_for_all(installed: &Installation, template: &str, keys: &[&LeaseKey], duration: Duration) -> String {
    let mut sorted: Vec<_> = keys.iter().enumerate().collect();
    sorted.sort_unstable_by_key(|(_, key)| (key.consumer.as_str(), key.id.as_str()));
    let rows = Literal::rows(sorted.into_iter().map(|(position, key)| (position, literals(key))));
    inline(
        template,
        &installed.tables,
        &[rows, Literal::text(""), Literal::text(""), Literal::seconds(duration)],
    )
}

impl_lease_store!(
    #[async_trait]
    impl LeaseStore for PgInbox {
        async fn acquire_leases(
            &self,
            session: &mut PgSession,
            keys: &[&LeaseKey],
            duration: Duration,
        ) -> Result<Vec<Acquisition>, StoreError> {
            const CALL: &str = "acquiring leases";
            if keys.is_empty() {
                return Ok(Vec::new());
            }
            let leases = &session.installed.leases;
            let timeout = set_local(&[claim_lock_timeout(self.options())]);
            let sql = sql_for_all(
                &session.installed,
                &format!("{timeout}; {}; {}", leases.acquire, leases.status),
                keys,
                duration,
            );
            let rows = standalone::script(session, CALL, &sql).await.map_err(fault::claim_error)?;
            let results = acquisitions(standalone::decode(CALL, &rows)?, keys);
            if results.iter().any(|result| matches!(result, Acquisition::Done)) {
                session.confirm_duplicate("").await?;
            }
            Ok(results)
        }

        async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError> {
            let mut session = self.open().await?;
            let sql = sql(&session.installed, &session.installed.leases.renew, key, duration);
            Ok(!standalone::script(&mut session, "renewing a lease", &sql).await?.is_empty())
        }

        async fn release_lease(
            &self,
            session: &mut PgSession,
            key: &LeaseKey,
            after: Duration,
        ) -> Result<bool, StoreError> {
            let sql = sql(&session.installed, &session.installed.leases.release, key, after);
            Ok(!standalone::script(session, "releasing a lease", &sql).await?.is_empty())
        }

        async fn mark_prepared(
            &self,
            db: &mut PgConnection,
            key: &LeaseKey,
        ) -> Result<Result<bool, NotHeld>, StoreError> {
            const CALL: &str = "marking a message as prepared";
            let sql =
                self.installation_on(db).await?.tables.fill(&crate::lease::mark_prepared(&DIALECT, key));
            let rows = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(db).await;
            let rows =
                standalone::decode_rows(CALL, rows.map_err(|source| fault::statement_error(CALL, source))?)?;
            Ok(crate::lease::was_unprepared(&rows, key))
        }

        async fn complete_lease(
            &self,
            db: &mut PgConnection,
            key: &LeaseKey,
        ) -> Result<Result<(), NotHeld>, StoreError> {
            const CALL: &str = "completing a lease";
            let installed = self.installation_on(db).await?;
            let failed = |source| fault::statement_error(CALL, source);
            for template in [&installed.leases.delete_first, &installed.leases.complete] {
                let query = sqlx::raw_sql(AssertSqlSafe(sql(&installed, template, key, Duration::ZERO)));
                if query.execute(&mut *db).await.map_err(failed)?.rows_affected() > 0 {
                    return Ok(Ok(()));
                }
            }
            let status = sql_for_all(&installed, &installed.leases.status, &[key], Duration::ZERO);
            let rows = sqlx::raw_sql(AssertSqlSafe(status)).fetch_all(db).await.map_err(failed)?;
            Ok(Err(not_held(standalone::decode_one(CALL, &rows)?)))
        }

        async fn complete_leases(
            &self,
            db: &mut PgConnection,
            keys: &[&LeaseKey],
        ) -> Result<bool, StoreError> {
            let sql = self.installation_on(db).await?.tables.fill(&complete_all(&DIALECT, keys));
            let completed = sqlx::raw_sql(AssertSqlSafe(sql)).execute(db).await;
            let completed =
                completed.map_err(|source| fault::statement_error("completing leases", source))?;
            Ok(completed.rows_affected() == keys.len() as u64)
        }
    }
);
