//! Deletes a key's messages from all queues.

use aftercommit_core::StoreError;

use super::client::{Client, text};
use super::error::unless_unmigrated;

/// The messages that one statement reads. It has a timeout.
const MESSAGES_PER_PART: usize = 20_000;

/// Returns their number. A dry run only counts them.
pub(super) async fn erase(client: &Client, key: &str, is_dry_run: bool) -> Result<u64, StoreError> {
    const CALL: &str = "erasing a key's messages";
    // No other text in an envelope can pass for the field, because its quotes are escaped.
    let field = text(&format!("\"aggregate_id\":{}", serde_json::Value::from(key)));
    let has_key = format!("key = decode('{}', 'hex') OR strpos(envelope, {field}) > 0", hex::encode(key));
    let matches = if is_dry_run {
        "SELECT FROM part WHERE has_key"
    } else {
        "DELETE FROM aftercommit_queue_messages AS m USING part \
         WHERE has_key AND m.queue = part.queue AND m.position = part.position RETURNING 1"
    };
    let mut total = 0;
    let mut after = "true".to_owned();
    loop {
        let sql = format!(
            "WITH part AS MATERIALIZED (SELECT queue, position, {has_key} AS has_key FROM aftercommit_queue_messages \
                 WHERE {after} ORDER BY queue, position LIMIT {MESSAGES_PER_PART}), matches AS ({matches}) \
             SELECT queue, position, (SELECT count(*) FROM matches) FROM part ORDER BY queue DESC, position DESC LIMIT 1"
        );
        let rows = if is_dry_run { client.read(CALL, &sql).await } else { client.write(CALL, &sql).await };
        let mut rows: Vec<(String, i64, i64)> = unless_unmigrated(rows)?;
        let Some((queue, position, count)) = rows.pop() else { return Ok(total) };
        total += count.unsigned_abs();
        after = format!("(queue, position) > ({}, '{position}'::bigint)", text(&queue));
    }
}
