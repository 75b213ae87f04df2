//! Counts or deletes a key's messages in all queues.

use async_trait::async_trait;
use sqlx::SqliteConnection;

use crate::client::write::Write;

macro_rules! of_key {
    () => {
        "FROM aftercommit_queue_contents WHERE key = CAST(?1 AS BLOB) OR aggregate_id = ?1"
    };
}

pub(crate) async fn count_key(conn: &mut SqliteConnection, key: &str) -> Result<u64, sqlx::Error> {
    sqlx::query_scalar(concat!("SELECT count(*) ", of_key!())).bind(key).fetch_one(conn).await
}

/// The foreign key deletes the contents.
pub(crate) struct Erase {
    pub(crate) key: String,
}

#[async_trait]
impl Write for Erase {
    type Answer = u64;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<u64, sqlx::Error> {
        let sql = concat!(
            "DELETE FROM aftercommit_queue_messages WHERE position IN (SELECT position ",
            of_key!(),
            ")"
        );
        Ok(sqlx::query(sql).bind(&self.key).execute(conn).await?.rows_affected())
    }
}
