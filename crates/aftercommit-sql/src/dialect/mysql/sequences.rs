//! Per-aggregate sequence tracking in MySQL.
//!
//! A handler's transaction may have an old snapshot, so every read in it is a locking one.

use aftercommit_core::{ConsumerName, Fault, StoreError};
use aftercommit_inbox::SequenceStore;
use aftercommit_inbox::driver::Advance;
use async_trait::async_trait;
use sqlx::mysql::MySqlConnection;

use super::driver::{decode, fetch};
use super::fault;
use super::inbox::MySqlInbox;
use super::syntax::{NOW, text};
use crate::executor::{Database as _, Durability, Row};
use crate::sequences;

const CALL: &str = "advancing a sequence";

/// Returns the values of an aggregate's key, and the condition that selects it.
fn key(consumer: &ConsumerName, aggregate: &str) -> (String, String) {
    let [consumer, aggregate] = [consumer.as_str(), aggregate].map(text);
    (format!("{consumer}, {aggregate}"), format!("consumer_name = {consumer} AND aggregate_id = {aggregate}"))
}

/// Creates or locks the row, returns its number, and sets that to `sequence` if it matches the condition. A row that an early event
/// creates makes concurrent transactions wait, and is rolled back with the failed attempt.
fn lock_and_set(
    consumer: &ConsumerName,
    aggregate: &str,
    initial: i64,
    sequence: i64,
    condition: &str,
) -> String {
    let (key, row) = key(consumer, aggregate);
    format!(
        "INSERT INTO {{sequences}} (consumer_name, aggregate_id, last_applied) VALUES ({key}, {initial}) \
         ON DUPLICATE KEY UPDATE last_applied = last_applied; \
         SELECT last_applied FROM {{sequences}} WHERE {row} LIMIT 1 FOR UPDATE; \
         UPDATE {{sequences}} SET last_applied = {sequence}, updated_at = {NOW} WHERE {row} AND {condition}"
    )
}

fn previous(rows: &[Row]) -> Result<i64, StoreError> {
    let number = rows.first().and_then(|row| row.int(0));
    number.ok_or_else(|| {
        StoreError::new(Fault::Schema, format!("{CALL}: inbox_sequences does not have the new row"))
    })
}

#[async_trait]
impl SequenceStore for MySqlInbox {
    async fn advance_from(
        &self,
        db: &mut MySqlConnection,
        consumer: &ConsumerName,
        source: &str,
        aggregate: &str,
        sequence: i64,
        anywhere: bool,
    ) -> Result<Advance, StoreError> {
        let expected = sequence.saturating_sub(1);
        let initial = if anywhere { expected } else { 0 };
        let sql = lock_and_set(consumer, aggregate, initial, sequence, &format!("last_applied = {expected}"));
        let rows = fetch(db, self.0.tables.fill(&sql)).await.and_then(decode);
        let last = previous(&rows.map_err(|source| fault::error(CALL, source))?)?;
        if last != expected {
            return Ok(Advance::After(last));
        }
        let (values, _) = key(consumer, aggregate);
        let sql = format!(
            "INSERT INTO {{aggregates}} (consumer_name, aggregate_id, source) VALUES ({}, {}) ON DUPLICATE KEY UPDATE source = source",
            values,
            text(source)
        );
        fetch(db, self.0.tables.fill(&sql)).await.map_err(|source| fault::error(CALL, source))?;
        Ok(Advance::Next)
    }

    async fn sources_of(
        &self,
        db: &mut MySqlConnection,
        consumer: &ConsumerName,
        aggregate: &str,
    ) -> Result<Vec<String>, StoreError> {
        let (_, row) = key(consumer, aggregate);
        let sql = format!(
            "SELECT source FROM {{aggregates}} WHERE {} ORDER BY source LIMIT {} LOCK IN SHARE MODE",
            row,
            i64::MAX
        );
        let rows = fetch(db, self.0.tables.fill(&sql)).await.and_then(decode);
        Ok(rows.map_err(|source| fault::error(CALL, source))?.iter().map(|row| row.string(0)).collect())
    }

    async fn last_applied(
        &self,
        consumer: &ConsumerName,
        aggregates: &[String],
    ) -> Result<Vec<i64>, StoreError> {
        sequences::last_applied(self, consumer, aggregates).await
    }

    async fn skip(
        &self,
        consumer: &ConsumerName,
        aggregate: &str,
        sequence: i64,
    ) -> Result<bool, StoreError> {
        let sql = lock_and_set(consumer, aggregate, 0, sequence, &format!("last_applied < {sequence}"));
        Ok(previous(&self.change("skipping a sequence number", &sql, Durability::Full).await?)? < sequence)
    }
}
