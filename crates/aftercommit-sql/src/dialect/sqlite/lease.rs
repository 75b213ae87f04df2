//! Leases in SQLite.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld};
use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;

use super::inbox::SqliteInbox;
use super::session::SqliteSession;
use super::standalone;
use super::store::SqliteQuery;
use crate::dialect::forwarding::impl_lease_store;
use crate::lease::{acquisitions, not_held};

impl SqliteInbox {
    fn lease_query(&self, sql: &str, key: &LeaseKey, duration: Duration) -> SqliteQuery {
        self.query(sql)
            .bind(key.consumer.as_str())
            .bind(key.id.as_str())
            .bind(&key.token)
            .bind(duration.as_secs_f64())
    }
}

impl_lease_store!(
    #[async_trait]
    impl LeaseStore for SqliteInbox {
        async fn acquire_leases(
            &self,
            session: &mut SqliteSession,
            keys: &[&LeaseKey],
            duration: Duration,
        ) -> Result<Vec<Acquisition>, StoreError> {
            const CALL: &str = "acquiring leases";
            let statements = [&self.0.leases.acquire, &self.0.leases.status];
            let queries =
                keys.iter().flat_map(|key| statements.map(|sql| self.lease_query(sql, key, duration)));
            let rows = standalone::run_all(session, CALL, queries.collect()).await?;
            Ok(acquisitions(self.decode(CALL, &rows)?, keys))
        }

        async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError> {
            let query = self.lease_query(&self.0.leases.renew, key, duration);
            Ok(!standalone::run(&mut self.open().await?, "renewing a lease", query).await?.is_empty())
        }

        async fn release_lease(
            &self,
            session: &mut SqliteSession,
            key: &LeaseKey,
            after: Duration,
        ) -> Result<bool, StoreError> {
            let query = self.lease_query(&self.0.leases.release, key, after);
            Ok(!standalone::run(session, "releasing a lease", query).await?.is_empty())
        }

        async fn mark_prepared(
            &self,
            db: &mut SqliteConnection,
            key: &LeaseKey,
        ) -> Result<Result<bool, NotHeld>, StoreError> {
            let sql = self.0.tables.fill(&crate::lease::mark_prepared(&super::syntax::DIALECT, key));
            let rows = sqlx::raw_sql(sqlx::AssertSqlSafe(sql))
                .fetch_all(db)
                .await
                .and_then(crate::executor::Row::decode_all);
            let rows = rows.map_err(|source| self.error("marking a message as prepared", source))?;
            Ok(crate::lease::was_unprepared(&rows, key))
        }

        async fn complete_lease(
            &self,
            db: &mut SqliteConnection,
            key: &LeaseKey,
        ) -> Result<Result<(), NotHeld>, StoreError> {
            const CALL: &str = "completing a lease";
            let query = |sql| self.lease_query(sql, key, Duration::ZERO);
            let failed = |source| self.error(CALL, source);
            for statement in [&self.0.leases.delete_first, &self.0.leases.complete] {
                if query(statement).execute(&mut *db).await.map_err(failed)?.rows_affected() > 0 {
                    return Ok(Ok(()));
                }
            }
            let rows = query(&self.0.leases.status).fetch_all(db).await.map_err(failed)?;
            Ok(Err(not_held(self.decode(CALL, &rows)?.pop().unwrap_or_default())))
        }

        async fn complete_leases(
            &self,
            db: &mut SqliteConnection,
            keys: &[&LeaseKey],
        ) -> Result<bool, StoreError> {
            for key in keys {
                if self.complete_lease(db, key).await?.is_err() {
                    return Ok(false);
                }
            }
            Ok(true)
        }
    }
);
