//! Leases in MySQL.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::InboxStore as _;
use aftercommit_inbox::driver::LeaseStore;
use aftercommit_inbox::driver::lease::{Acquisition, LeaseKey, NotHeld};
use async_trait::async_trait;
use sqlx::AssertSqlSafe;
use sqlx::mysql::MySqlConnection;

use super::driver::{decode, fetch};
use super::fault;
use super::inbox::MySqlInbox;
use super::session::MySqlSession;
use super::statements::SHORT_LOCK_TIMEOUT;
use super::syntax::{DIALECT, NOW, text};
use crate::dialect::forwarding::impl_lease_store;
use crate::executor::{Row, list};
use crate::lease::{Status, acquisitions, complete_all, find, is_available, status};

/// The condition that selects a lease, and the one that also requires its token.
fn conditions(key: &LeaseKey) -> (String, String) {
    let lease = DIALECT.of_messages(&key.consumer, &[&key.id]);
    let held = format!("{lease} AND token = {}", text(&key.token));
    (lease, held)
}

/// Changes a lease that the key still holds, and returns whether it did.
async fn update(
    session: &mut MySqlSession,
    call: &'static str,
    key: &LeaseKey,
    set: &str,
) -> Result<bool, StoreError> {
    let (_, held) = conditions(key);
    let sql =
        format!("SELECT 1 FROM {{leases}} WHERE {held} FOR UPDATE; UPDATE {{leases}} SET {set} WHERE {held}");
    Ok(!session.script(call, &sql).await?.is_empty())
}

fn decode_status(row: &Row) -> Status {
    Status {
        is_done: row.is_true(0),
        token: row.text(1).map(str::to_owned),
        attempts: row.int(2).and_then(|attempts| attempts.try_into().ok()),
        taken_from: row.text(3).map(str::to_owned),
        seconds_left: row.text(4).and_then(|seconds| seconds.parse().ok()),
        has_bare_key: row.is_true(5),
    }
}

impl_lease_store!(
    #[async_trait]
    impl LeaseStore for MySqlInbox {
        async fn acquire_leases(
            &self,
            session: &mut MySqlSession,
            keys: &[&LeaseKey],
            duration: Duration,
        ) -> Result<Vec<Acquisition>, StoreError> {
            if keys.is_empty() {
                return Ok(Vec::new());
            }
            let row = |(n, key): (usize, &&LeaseKey)| {
                format!("{n}, {}", list([key.consumer.as_str(), key.id.as_str(), &key.token].map(text)))
            };
            let wanted = format!(
                "WITH w (n, consumer, id, own) AS ({})",
                DIALECT.rows(keys.iter().enumerate().map(row))
            );
            let end = DIALECT.clock.after(duration);
            let record = find(DIALECT.record(), "messages");
            // Each assignment sees the earlier ones, so the expiry is last.
            let changes = [
                ("attempts", "attempts + 1"),
                ("taken_from", "token"),
                ("token", "VALUES(token)"),
                ("acquired_at", NOW),
                ("expires_at", &end),
            ]
            .map(|(column, new)| format!("{column} = if(expires_at <= {NOW}, {new}, {column})"));
            // The rows are sorted, so that concurrent acquisitions do not deadlock.
            let sql = format!(
                "{SHORT_LOCK_TIMEOUT}; \
                 INSERT INTO {{leases}} (consumer_name, message_id, token, expires_at, has_bare_key) \
                 {wanted} SELECT consumer, id, own, {end}, false FROM w \
                 WHERE {record} IS NULL AND {} ORDER BY consumer, id ON DUPLICATE KEY UPDATE {}; {wanted} {}",
                is_available(NOW),
                list(changes),
                status(&DIALECT.clock, &record),
            );
            let rows = session.script("acquiring leases", &sql).await.map_err(fault::claim_error)?;
            let results = acquisitions(rows.iter().map(decode_status).collect(), keys);
            if results.iter().any(|result| matches!(result, Acquisition::Done)) {
                session.confirm_duplicate().await?;
            }
            Ok(results)
        }

        async fn renew_lease(&self, key: &LeaseKey, duration: Duration) -> Result<bool, StoreError> {
            let set = format!("expires_at = {}", DIALECT.clock.after(duration));
            update(&mut self.open().await?, "renewing a lease", key, &set).await
        }

        async fn release_lease(
            &self,
            session: &mut MySqlSession,
            key: &LeaseKey,
            after: Duration,
        ) -> Result<bool, StoreError> {
            let set = format!("token = NULL, expires_at = {}", DIALECT.clock.after(after));
            update(session, "releasing a lease", key, &set).await
        }

        async fn mark_prepared(
            &self,
            db: &mut MySqlConnection,
            key: &LeaseKey,
        ) -> Result<Result<bool, NotHeld>, StoreError> {
            let sql = self.0.tables.fill(&crate::lease::mark_prepared(&DIALECT, key));
            let rows = fetch(db, sql).await.and_then(decode);
            let rows = rows.map_err(|source| fault::error("marking a message as prepared", source))?;
            Ok(crate::lease::was_unprepared(&rows, key))
        }

        /// The locking read returns the current holder, whatever the transaction's snapshot has. A first attempt's row is deleted, because it
        /// holds nothing that the inbox record does not.
        async fn complete_lease(
            &self,
            db: &mut MySqlConnection,
            key: &LeaseKey,
        ) -> Result<Result<(), NotHeld>, StoreError> {
            let (lease, held) = conditions(key);
            let sql = format!(
                "SELECT token FROM {{leases}} WHERE {lease} LIMIT 1 FOR UPDATE; \
                 UPDATE {{leases}} SET token = NULL, expires_at = {NOW} WHERE {held} AND attempts > 1; \
                 DELETE FROM {{leases}} WHERE {held}"
            );
            let rows = fetch(db, self.0.tables.fill(&sql)).await.and_then(decode);
            let rows = rows.map_err(|source| fault::error("completing a lease", source))?;
            Ok(match rows.first().and_then(|row| row.text(0)) {
                Some(token) if token == key.token => Ok(()),
                Some(token) => Err(NotHeld::HeldBy(token.to_owned())),
                None => Err(NotHeld::NoLease),
            })
        }

        async fn complete_leases(
            &self,
            db: &mut MySqlConnection,
            keys: &[&LeaseKey],
        ) -> Result<bool, StoreError> {
            if keys.is_empty() {
                return Ok(true);
            }
            let sql = self.0.tables.fill(&complete_all(&DIALECT, keys));
            let completed = sqlx::raw_sql(AssertSqlSafe(sql)).execute(db).await;
            let completed = completed.map_err(|source| fault::error("completing leases", source))?;
            Ok(completed.rows_affected() == keys.len() as u64)
        }
    }
);
