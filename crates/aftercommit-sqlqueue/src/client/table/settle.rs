//! Ends leases. Every statement checks the claim's token.

use aftercommit_queue::Lease;
use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;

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

/// Releases messages for redelivery, optionally after a delay. Returns how many of the leases were still held.
pub(crate) struct Release {
    pub(crate) leases: Vec<Lease>,
    /// Milliseconds.
    pub(crate) after: Option<i64>,
}

pub(super) const RELEASE: &str = "UPDATE aftercommit_queue_messages SET visible_at = ?3, hidden_for = ?4, token = NULL \
    WHERE position = ?1 AND token = ?2";

#[async_trait]
impl Write for Release {
    type Answer = usize;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<usize, sqlx::Error> {
        let due = self.after.map_or(0, |after| clock::now().saturating_add(after));
        let mut released = 0;
        for lease in &self.leases {
            let done = sqlx::query(RELEASE)
                .bind(lease.position)
                .bind(&lease.token[..])
                .bind(due)
                .bind(self.after.unwrap_or_default())
                .execute(&mut *conn)
                .await?;
            released += usize::from(done.rows_affected() == 1);
        }
        Ok(released)
    }

    fn makes_visible(released: &usize) -> bool {
        *released > 0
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
