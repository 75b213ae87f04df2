//! Claims, renews and repairs leases.

use std::collections::HashMap;

use aftercommit_queue::{Claim, Claimed, Lease, millis};
use async_trait::async_trait;
use sqlx::Row as _;
use sqlx::sqlite::{SqliteConnection, SqliteRow};

use crate::client::clock;
use crate::client::write::Write;
use crate::message::decode;

/// Leases the oldest messages that are ready.
pub(crate) struct ClaimRows {
    pub(crate) queue: i64,
    pub(crate) claim: Claim,
}

/// It is decoded after the write lock is released.
pub(crate) struct ClaimedRow {
    position: i64,
    is_redelivery: bool,
    row: SqliteRow,
}

impl ClaimedRow {
    pub(crate) fn decode(&self) -> Claimed {
        Claimed { position: self.position, is_redelivery: self.is_redelivery, message: decode(&self.row) }
    }
}

/// Makes expired leases and delays ready in their original order. The limit bounds how long the write lock is held.
pub(super) const DUE: &str = "UPDATE aftercommit_queue_messages SET visible_at = 0, token = NULL \
    WHERE position IN (SELECT position FROM aftercommit_queue_messages \
    WHERE queue = ?1 AND visible_at > 0 AND visible_at <= ?2 ORDER BY visible_at LIMIT 10000)";

pub(super) const CLAIM: &str = "UPDATE aftercommit_queue_messages \
    SET visible_at = ?2 + ?3, hidden_for = ?3, token = ?4, deliveries = deliveries + 1 \
    WHERE position IN (SELECT position FROM aftercommit_queue_messages \
    WHERE queue = ?1 AND visible_at = 0 ORDER BY position LIMIT ?5) RETURNING position, deliveries";

/// `length` does not read a blob.
pub(super) const SIZES: &str = "SELECT coalesce(length(c.body), 0) FROM aftercommit_queue_messages AS m \
    JOIN aftercommit_queue_contents AS c ON c.position = m.position \
    WHERE m.queue = ?1 AND m.visible_at = 0 ORDER BY m.position LIMIT ?2";

/// Expired leases count too, until [`DUE`] has ended them all.
const ANY_TOKEN: &str = "SELECT token FROM aftercommit_queue_messages \
    WHERE queue = ?1 AND visible_at > 0 AND token IS NOT NULL LIMIT 1";

/// The rule of [`Claim::held`].
pub(super) const MUST_WAIT: &str = "SELECT EXISTS (SELECT 1 FROM aftercommit_queue_messages \
    WHERE queue = ?1 AND visible_at > ?2 AND token IS NOT NULL \
    AND (substr(token, 1, 8) != ?3 OR position NOT IN (SELECT value FROM json_each(?4)))) \
    OR EXISTS (SELECT 1 FROM aftercommit_queue_messages \
    WHERE position IN (SELECT value FROM json_each(?4)) AND visible_at <= ?2)";

const CONTENTS: &str = "SELECT c.* FROM json_each(?1) AS claimed \
    JOIN aftercommit_queue_contents AS c ON c.position = claimed.value ORDER BY c.position";

impl ClaimRows {
    async fn must_wait(&self, conn: &mut SqliteConnection, now: i64) -> Result<bool, sqlx::Error> {
        let (Some(reader), Some(held)) = (&self.claim.reader, &self.claim.held) else { return Ok(false) };
        let held = serde_json::Value::from(held.as_slice()).to_string();
        sqlx::query_scalar(MUST_WAIT)
            .bind(self.queue)
            .bind(now)
            .bind(&reader[..])
            .bind(held)
            .fetch_one(conn)
            .await
    }

    /// How many of the ready messages to claim.
    async fn count(&self, conn: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
        // An ordered source has already ruled out another's leases.
        if let (Some(reader), None) = (&self.claim.reader, &self.claim.held) {
            let holder: Option<Vec<u8>> =
                sqlx::query_scalar(ANY_TOKEN).bind(self.queue).fetch_optional(&mut *conn).await?;
            if holder.is_some_and(|token| !token.starts_with(reader)) {
                return Ok(0);
            }
        }
        let limit = i64::try_from(self.claim.limit).unwrap_or(i64::MAX);
        let Some(mut room) = self.claim.bytes else { return Ok(limit) };
        let sizes: Vec<u32> = sqlx::query_scalar(SIZES).bind(self.queue).bind(limit).fetch_all(conn).await?;
        let mut count = 0;
        for size in sizes {
            if room == 0 {
                break;
            }
            (room, count) = (room.saturating_sub(size as usize), count + 1);
        }
        Ok(count)
    }
}

#[async_trait]
impl Write for ClaimRows {
    type Answer = Vec<ClaimedRow>;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<Vec<ClaimedRow>, sqlx::Error> {
        // Read under the write lock, so that a claim never uses an earlier time than its predecessor.
        let now = clock::now();
        if self.must_wait(conn, now).await? {
            return Ok(Vec::new());
        }
        // An ordered source ends all of another's leases.
        let due = || sqlx::query(DUE).bind(self.queue).bind(now);
        while due().execute(&mut *conn).await?.rows_affected() > 0 && self.claim.held.is_some() {}
        let limit = self.count(conn).await?;
        let claimed = sqlx::query_as(CLAIM)
            .bind(self.queue)
            .bind(now)
            .bind(millis(self.claim.visibility))
            .bind(&self.claim.token[..])
            .bind(limit)
            .fetch_all(&mut *conn)
            .await?;
        let deliveries: HashMap<i64, i64> = claimed.into_iter().collect();
        if deliveries.is_empty() {
            return Ok(Vec::new());
        }
        let positions = serde_json::Value::from_iter(deliveries.keys().copied()).to_string();
        let rows = sqlx::query(CONTENTS).bind(positions).fetch_all(conn).await?;
        let claimed = rows.into_iter().map(|row| {
            let position = row.try_get("position")?;
            let is_redelivery = deliveries.get(&position).is_some_and(|count| *count > 1);
            Ok(ClaimedRow { position, is_redelivery, row })
        });
        claimed.collect()
    }
}

/// Extends leases.
pub(crate) struct Renew {
    pub(crate) leases: Vec<Lease>,
    /// Milliseconds.
    pub(crate) visibility: i64,
}

pub(super) const RENEW: &str = "UPDATE aftercommit_queue_messages SET visible_at = ?3 + ?4, hidden_for = ?4 \
    WHERE position = ?1 AND token = ?2";

#[async_trait]
impl Write for Renew {
    /// The leases that were lost.
    type Answer = Vec<Lease>;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<Vec<Lease>, sqlx::Error> {
        let now = clock::now();
        let mut lost = Vec::new();
        for lease in &self.leases {
            let renewed = sqlx::query(RENEW)
                .bind(lease.position)
                .bind(&lease.token[..])
                .bind(now)
                .bind(self.visibility)
                .execute(&mut *conn)
                .await?;
            if renewed.rows_affected() == 0 {
                lost.push(*lease);
            }
        }
        Ok(lost)
    }
}

/// Restarts the leases and delays that start in the future after a backward clock jump.
pub(crate) struct ResetClock {
    pub(crate) queue: i64,
}

const RESET_CLOCK: &str = "UPDATE aftercommit_queue_messages SET visible_at = ?2 + hidden_for \
    WHERE queue = ?1 AND visible_at > ?2 AND visible_at - hidden_for > ?2";

#[async_trait]
impl Write for ResetClock {
    type Answer = u64;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<u64, sqlx::Error> {
        let reset = sqlx::query(RESET_CLOCK).bind(self.queue).bind(clock::now()).execute(conn).await?;
        Ok(reset.rows_affected())
    }
}
