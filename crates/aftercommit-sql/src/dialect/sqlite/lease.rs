//! Leases in SQLite.

use std::time::Duration;

use aftercommit_inbox::lease::{Acquisition, LeaseKey, NotHeld};
use aftercommit_inbox::{InboxStore as _, LeaseStore, StoreError};
use async_trait::async_trait;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use super::session::SqliteSession;
use super::short;
use super::store::{SqliteInbox, SqliteQuery};
use crate::lease::{Status, acquisition, not_held};

impl SqliteInbox {
    fn lease_query(&self, sql: &str, key: &LeaseKey, duration: Duration) -> SqliteQuery {
        self.query(sql)
            .bind(key.consumer.as_str())
            .bind(key.id.as_str())
            .bind(&key.token)
            .bind(duration.as_secs_f64())
    }

    fn status(&self, call: &'static str, rows: &[SqliteRow]) -> Result<Status, StoreError> {
        self.decode(call, rows)?.pop().ok_or_else(|| self.error(call, sqlx::Error::RowNotFound))
    }
}

#[async_trait]
impl LeaseStore for SqliteInbox {
    async fn check_leases(&self) -> Result<(), StoreError> {
        self.check_additions().await
    }

    async fn acquire_lease(
        &self,
        session: &mut SqliteSession,
        key: &LeaseKey,
        duration: Duration,
    ) -> Result<Acquisition, StoreError> {
        const CALL: &str = "acquiring a lease";
        let queries =
            [&self.leases().acquire, &self.leases().status].map(|sql| self.lease_query(sql, key, duration));
        let rows = short::run_all(session, CALL, queries.into()).await?;
        Ok(acquisition(self.status(CALL, &rows)?, &key.token))
    }

    async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError> {
        let query = self.lease_query(&self.leases().renew, key, duration);
        Ok(!short::run(&mut self.open().await?, "renewing a lease", query).await?.is_empty())
    }

    async fn release_lease(
        &self,
        session: &mut SqliteSession,
        key: &LeaseKey,
        after: Duration,
    ) -> Result<bool, StoreError> {
        let query = self.lease_query(&self.leases().release, key, after);
        Ok(!short::run(session, "releasing a lease", query).await?.is_empty())
    }

    async fn complete_lease(
        &self,
        db: &mut SqliteConnection,
        key: &LeaseKey,
    ) -> Result<Result<(), NotHeld>, StoreError> {
        const CALL: &str = "completing a lease";
        let (query, failed) =
            (|sql| self.lease_query(sql, key, Duration::ZERO), |source| self.error(CALL, source));
        for statement in [&self.leases().delete_first, &self.leases().complete] {
            if !query(statement).fetch_all(&mut *db).await.map_err(failed)?.is_empty() {
                return Ok(Ok(()));
            }
        }
        let rows = query(&self.leases().status).fetch_all(db).await.map_err(failed)?;
        Ok(Err(not_held(self.status(CALL, &rows)?)))
    }
}
