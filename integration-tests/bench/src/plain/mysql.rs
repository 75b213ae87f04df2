//! The baseline's transaction on MySQL.
//!
//! It runs `BEGIN`, an `INSERT` whose duplicate-key error detects a duplicate, the business write and `COMMIT`. The pool
//! has the same settings as aftercommit's, and each worker keeps its connection.

use futures_util::future::try_join_all;
use sqlx::Connection as _;
use sqlx::mysql::{MySql, MySqlConnection};
use sqlx::pool::PoolConnection;

use super::CONSUMER;
use super::client::Delivery;
use super::sql::MYSQL_EFFECT;
use crate::error::Result;
use crate::mysql::Server;

/// Binary columns, because a collation would take different ids for duplicates.
const TABLE: &str = "CREATE TABLE inbox_messages (\
    consumer_name VARBINARY(128) NOT NULL, message_id VARBINARY(255) NOT NULL, \
    processed_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), \
    PRIMARY KEY (consumer_name, message_id)) ENGINE = InnoDB";

/// Not `INSERT IGNORE`, which would also hide a truncated id.
const CLAIM: &str = "INSERT INTO inbox_messages (consumer_name, message_id) VALUES (?, ?)";

/// Creates the table. The connections come from a pool like aftercommit's, and each worker keeps its own.
pub(super) async fn connect(
    server: &Server,
    database: &str,
    count: usize,
) -> Result<Vec<PoolConnection<MySql>>> {
    let pool = server.pool(database, count).await?;
    sqlx::raw_sql(TABLE).execute(&pool).await?;
    Ok(try_join_all((0..count).map(|_| pool.acquire())).await?)
}

pub(super) async fn apply(database: &mut MySqlConnection, delivery: &impl Delivery) -> Result<()> {
    let id = delivery.id()?;
    let mut transaction = database.begin().await?;
    match sqlx::query(CLAIM).bind(CONSUMER).bind(id).execute(&mut *transaction).await {
        Err(sqlx::Error::Database(error)) if error.is_unique_violation() => {
            return Ok(transaction.rollback().await?);
        }
        claimed => claimed?,
    };
    sqlx::query(MYSQL_EFFECT).bind(id).bind(delivery.body()).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}
