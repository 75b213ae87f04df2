//! Deletes routes and queues.

use aftercommit_core::{Binding, StoreError};

use super::client::{Client, PUBLISHERS_LOCK, text};
use super::error::unless_unmigrated;

/// Limits the duration of one statement, which has a timeout.
const MESSAGES_PER_DELETE: usize = 10_000;

pub(super) async fn unbind(client: &Client, queue: &str, binding: &Binding) -> Result<(), StoreError> {
    let sql = format!(
        "DELETE FROM aftercommit_queue_routes WHERE exchange = {} AND key = {} AND queue = {}",
        text(&binding.from),
        text(&binding.key),
        text(queue)
    );
    unless_unmigrated(client.write::<()>("removing a binding", &sql).await).map(drop)
}

/// Deletes the queue with its routes, and then its messages, so that publishers do not wait for a long backlog.
pub(super) async fn retire(client: &Client, queue: &str) -> Result<(), StoreError> {
    let name = text(queue);
    // Under the publishers' lock, no message can be committed to the queue afterwards.
    let sql = format!(
        "{}; {}; DELETE FROM aftercommit_queue_queues WHERE name = {name}",
        client.lock("topology"),
        client.lock(PUBLISHERS_LOCK)
    );
    unless_unmigrated(client.write::<()>("deleting a queue", &sql).await)?;
    let mut last_deleted = Some(i64::MIN);
    while let Some(after) = last_deleted {
        last_deleted = delete_messages(client, &name, after).await?;
    }
    Ok(())
}

/// Returns the last position that it deleted. It deletes nothing from a queue that has been declared again.
async fn delete_messages(client: &Client, name: &str, after: i64) -> Result<Option<i64>, StoreError> {
    let sql = format!(
        "WITH deleted AS (DELETE FROM aftercommit_queue_messages WHERE queue = {name} AND position = ANY (ARRAY(\
             SELECT position FROM aftercommit_queue_messages WHERE queue = {name} AND position > '{after}'::bigint \
             ORDER BY position LIMIT {MESSAGES_PER_DELETE})) \
             AND NOT EXISTS (SELECT FROM aftercommit_queue_queues WHERE name = {name}) RETURNING position) \
         SELECT max(position) FROM deleted"
    );
    let mut rows: Vec<(Option<i64>,)> =
        unless_unmigrated(client.write("deleting a queue's messages", &sql).await)?;
    Ok(rows.pop().and_then(|(last,)| last))
}
