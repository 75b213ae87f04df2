//! The SQL of sequences that the dialects share.

use aftercommit_core::{ConsumerName, StoreError};

use crate::executor::Database;

pub(crate) const SOURCES: &str =
    "SELECT source FROM {aggregates} WHERE consumer_name = $1 AND aggregate_id = $2 ORDER BY source";

/// Runs after an advance that changed nothing, which has locked the row.
#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))]
pub(crate) const LAST: &str =
    "SELECT last_applied FROM {sequences} WHERE consumer_name = $1 AND aggregate_id = $2";

pub(crate) async fn last_applied(
    db: &dyn Database,
    consumer: &ConsumerName,
    aggregates: &[String],
) -> Result<Vec<i64>, StoreError> {
    if aggregates.is_empty() {
        return Ok(Vec::new());
    }
    let text = db.dialect().text;
    let sql = format!(
        "WITH w (n, id) AS ({}) \
         SELECT (SELECT last_applied FROM {{sequences}} WHERE consumer_name = {} AND aggregate_id = w.id) FROM w ORDER BY n",
        db.dialect().rows(aggregates.iter().enumerate().map(|(n, id)| format!("{n}, {}", text(id)))),
        text(consumer.as_str()),
    );
    Ok(db.select("reading sequences", &sql).await?.iter().map(|row| row.int(0).unwrap_or(0)).collect())
}

#[cfg(any(feature = "sqlx-postgres", feature = "sqlx-sqlite"))]
pub(crate) async fn skip(
    db: &dyn Database,
    consumer: &ConsumerName,
    aggregate: &str,
    sequence: i64,
) -> Result<bool, StoreError> {
    let [consumer, aggregate] = [consumer.as_str(), aggregate].map(db.dialect().text);
    let now = db.dialect().clock.now;
    let sql = format!(
        "INSERT INTO {{sequences}} AS s (consumer_name, aggregate_id, last_applied) VALUES ({consumer}, {aggregate}, {sequence}) \
         ON CONFLICT (consumer_name, aggregate_id) DO UPDATE SET last_applied = {sequence}, updated_at = {now} \
         WHERE s.last_applied < {sequence} RETURNING 1"
    );
    let mut db = db.executor().await?;
    Ok(!db
        .autocommit("skipping a sequence number", &sql, crate::executor::Durability::Full)
        .await?
        .is_empty())
}
