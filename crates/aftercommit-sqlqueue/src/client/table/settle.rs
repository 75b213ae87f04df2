//! Ends leases. Every statement checks the claim's token.

use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;

use super::claim::Lease;
use crate::client::clock;
use crate::client::write::Write;

/// Deletes a message. Returns whether the lease was still held.
pub(crate) struct Ack(pub(crate) Lease);

pub(super) const ACK: &str = "DELETE FROM aftercommit_queue_messages WHERE position = ?1 AND token = ?2";

#[async_trait]
impl Write for Ack {
    type Answer = bool;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
        let Lease { position, token } = &self.0;
        let done = sqlx::query(ACK).bind(position).bind(&token[..]).execute(conn).await?;
        // The contents row is deleted with it.
        Ok(done.rows_affected() == 1)
    }
}

/// Releases a message for redelivery, optionally after a delay. Returns whether the lease was still held.
pub(crate) struct Release {
    pub(crate) lease: Lease,
    /// Milliseconds.
    pub(crate) after: Option<i64>,
}

pub(super) const RELEASE: &str = "UPDATE aftercommit_queue_messages SET visible_at = ?3, hidden_for = ?4, token = NULL \
    WHERE position = ?1 AND token = ?2";

#[async_trait]
impl Write for Release {
    type Answer = bool;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
        let due = self.after.map_or(0, |after| clock::now().saturating_add(after));
        release(conn, &self.lease, due, self.after.unwrap_or_default()).await
    }

    fn makes_visible(is_held: &bool) -> bool {
        *is_held
    }
}

async fn release(
    conn: &mut SqliteConnection,
    lease: &Lease,
    due: i64,
    hidden_for: i64,
) -> Result<bool, sqlx::Error> {
    let done = sqlx::query(RELEASE)
        .bind(lease.position)
        .bind(&lease.token[..])
        .bind(due)
        .bind(hidden_for)
        .execute(conn)
        .await?;
    Ok(done.rows_affected() == 1)
}

/// Releases all unsettled messages of a source.
pub(crate) struct ReleaseAll(pub(crate) Vec<Lease>);

#[async_trait]
impl Write for ReleaseAll {
    type Answer = ();

    async fn run(&self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        for lease in &self.0 {
            // A lost lease needs no release: its message is ready or claimed by another source.
            release(conn, lease, 0, 0).await?;
        }
        Ok(())
    }

    fn makes_visible((): &()) -> bool {
        true
    }
}

/// Tests whether the file is writable, without changing it.
pub(crate) struct WriteProbe;

#[async_trait]
impl Write for WriteProbe {
    type Answer = ();

    async fn run(&self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        sqlx::raw_sql("DELETE FROM aftercommit_queue_messages WHERE false").execute(conn).await.map(drop)
    }
}
