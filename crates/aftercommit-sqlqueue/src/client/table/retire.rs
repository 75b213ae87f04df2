//! Deletes routes and queues.

use aftercommit_core::Binding;
use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;

use crate::client::write::Write;

/// Deletes one route, if it exists.
pub(crate) struct Unbind {
    pub(crate) queue: String,
    pub(crate) binding: Binding,
}

const ROUTE: &str = "DELETE FROM aftercommit_queue_routes WHERE exchange = ?1 AND key = ?2 \
    AND queue = (SELECT id FROM aftercommit_queue_queues WHERE name = ?3)";

#[async_trait]
impl Write for Unbind {
    type Answer = ();

    async fn run(&self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        let Binding { from, key } = &self.binding;
        sqlx::query(ROUTE).bind(from).bind(key).bind(&self.queue).execute(conn).await.map(drop)
    }
}

/// Deletes a subscription's queues. The foreign keys delete their routes and messages.
pub(crate) struct Retire {
    pub(crate) source: String,
    pub(crate) dead_letters: String,
}

const QUEUES: &str = "DELETE FROM aftercommit_queue_queues WHERE name IN (?1, ?2)";

#[async_trait]
impl Write for Retire {
    type Answer = ();

    async fn run(&self, conn: &mut SqliteConnection) -> Result<(), sqlx::Error> {
        sqlx::query(QUEUES).bind(&self.source).bind(&self.dead_letters).execute(conn).await.map(drop)
    }
}
