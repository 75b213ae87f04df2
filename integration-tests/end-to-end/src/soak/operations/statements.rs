//! The handler's statements in each dialect.

use async_trait::async_trait;
use sqlx::mysql::MySqlConnection;
use sqlx::postgres::PgConnection;

#[async_trait]
pub(super) trait Statements: Send {
    /// Waits for the key's delay and writes the effect. Returns `false` during an outage, without writing.
    async fn write_effect(&mut self, id: &str, instance: &str, is_slow: bool) -> sqlx::Result<bool>;

    /// Whether the inbox has recorded a failed attempt of the message, by any instance.
    async fn has_failed(&mut self, id: &str) -> sqlx::Result<bool>;
}

#[async_trait]
impl Statements for PgConnection {
    async fn write_effect(&mut self, id: &str, instance: &str, is_slow: bool) -> sqlx::Result<bool> {
        let sql = "INSERT INTO effects (message_id, note) SELECT $1, $2 \
            FROM delays, pg_sleep(CASE WHEN $3 THEN slow_key ELSE other_keys END) WHERE is_up";
        Ok(sqlx::query(sql).bind(id).bind(instance).bind(is_slow).execute(self).await?.rows_affected() > 0)
    }

    async fn has_failed(&mut self, id: &str) -> sqlx::Result<bool> {
        let sql = "SELECT EXISTS (SELECT FROM inbox_attempts WHERE message_id = $1 AND failures > 0)";
        sqlx::query_scalar(sql).bind(id).fetch_one(self).await
    }
}

#[async_trait]
impl Statements for MySqlConnection {
    /// Two statements, because `INSERT … SELECT` would lock the row of `delays`.
    async fn write_effect(&mut self, id: &str, instance: &str, is_slow: bool) -> sqlx::Result<bool> {
        let wait = "SELECT SLEEP(IF(?, slow_key, other_keys)) FROM delays WHERE is_up";
        if sqlx::query(wait).bind(is_slow).fetch_all(&mut *self).await?.is_empty() {
            return Ok(false);
        }
        let insert = "INSERT INTO effects (message_id, note) VALUES (?, ?)";
        sqlx::query(insert).bind(id).bind(instance).execute(self).await.map(|_| true)
    }

    async fn has_failed(&mut self, id: &str) -> sqlx::Result<bool> {
        let sql = "SELECT EXISTS (SELECT 1 FROM inbox_attempts WHERE message_id = ? AND failures > 0)";
        sqlx::query_scalar(sql).bind(id).fetch_one(self).await
    }
}
