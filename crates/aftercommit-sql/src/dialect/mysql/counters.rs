//! Failure and start counters in MySQL. Each update is its own transaction, on an idle session.

use aftercommit_core::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::Failures;

use super::session::MySqlSession;
use super::syntax::{DIALECT, NOW, delete_messages, of_messages, text};
use crate::executor::{Row, list};
use crate::session::claim_results;

fn key(consumer: &ConsumerName, id: &MessageId) -> String {
    list([consumer.as_str(), id.as_str()].map(text))
}

fn count(row: &Row) -> u32 {
    row.count(0).try_into().unwrap_or(u32::MAX)
}

impl MySqlSession {
    pub(super) async fn count_failure(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
        error: &str,
    ) -> Result<Failures, StoreError> {
        const CALL: &str = "counting a failure";
        let (key, error, row) =
            (key(consumer, id), text(&readable(error, MAX_ERROR)), of_messages(consumer, &[id]));
        let sql = format!(
            "INSERT INTO {{attempts}} (consumer_name, message_id, failures, first_failed_at, last_failed_at, last_error) \
             VALUES ({key}, 1, {NOW}, {NOW}, {error}) ON DUPLICATE KEY UPDATE \
             first_failed_at = coalesce(CASE WHEN failures > 0 THEN first_failed_at END, {NOW}), \
             failures = least(failures, 2147483646) + 1, last_failed_at = {NOW}, last_error = VALUES(last_error); \
             SELECT failures, first_failed_at, last_failed_at FROM {{attempts}} WHERE {row}"
        );
        let rows = self.script(CALL, &sql).await?;
        let failures =
            rows.first().and_then(|row| Some(Failures::new(count(row), row.time(1)?, row.time(2)?)));
        failures.ok_or_else(|| {
            StoreError::new(Fault::Schema, format!("{CALL}: inbox_attempts does not have the new row"))
        })
    }

    pub(super) async fn count_start(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
    ) -> Result<u32, StoreError> {
        let (key, row, record) = (key(consumer, id), of_messages(consumer, &[id]), DIALECT.record());
        let sql = format!(
            "SELECT count({record}) INTO @aftercommit FROM {{messages}} WHERE {row}; \
             INSERT INTO {{attempts}} (consumer_name, message_id, starts) SELECT {key}, 1 FROM DUAL WHERE @aftercommit = 0 \
             ON DUPLICATE KEY UPDATE starts = least(starts, 2147483646) + 1; \
             SELECT starts FROM {{attempts}} WHERE {row} AND @aftercommit = 0"
        );
        match self.script("counting a start", &sql).await?.first() {
            Some(row) => Ok(count(row)),
            None => self.confirm_duplicate().await.map(|()| 0),
        }
    }

    pub(super) async fn count_first_starts(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<Vec<bool>, StoreError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let (keys, rows) =
            (list(ids.iter().map(|id| format!("({})", key(consumer, id)))), of_messages(consumer, ids));
        let sql = format!(
            "INSERT INTO {{attempts}} (consumer_name, message_id) VALUES {keys} ON DUPLICATE KEY UPDATE starts = starts; \
             SELECT message_id FROM {{attempts}} WHERE {rows} AND starts = 0; \
             UPDATE {{attempts}} FORCE INDEX (PRIMARY) SET starts = 1 WHERE {rows} AND starts = 0"
        );
        let first = self.script("recording starts", &sql).await?;
        Ok(claim_results(ids, first.iter().map(|row| row.string(0)).collect()))
    }

    /// A row that records no failure is deleted instead of reset.
    pub(super) async fn clear_starts(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        let sql = format!(
            "{} AND last_error IS NULL; UPDATE {{attempts}} FORCE INDEX (PRIMARY) SET starts = 0 WHERE {}",
            delete_messages("{attempts}", consumer, ids.iter().map(|id| id.as_str())),
            of_messages(consumer, ids)
        );
        self.script("clearing start counters", &sql).await.map(drop)
    }

    pub(super) async fn clear_counters(
        &mut self,
        consumer: &ConsumerName,
        id: &MessageId,
    ) -> Result<(), StoreError> {
        let sql = format!(
            "UPDATE {{attempts}} SET failures = 0, starts = 0 WHERE {}",
            of_messages(consumer, &[id])
        );
        self.script("clearing attempt counters", &sql).await.map(drop)
    }

    pub(super) async fn delete_counters(
        &mut self,
        consumer: &ConsumerName,
        ids: &[&MessageId],
    ) -> Result<(), StoreError> {
        let sql = delete_messages("{attempts}", consumer, ids.iter().map(|id| id.as_str()));
        self.script("clearing attempt counters", &sql).await.map(drop)
    }
}
