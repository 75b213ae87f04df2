//! Declares and inspects queues and their routes.

use aftercommit_core::driver::progress::Position;
use aftercommit_core::{Binding, StoreError, Subscription};
use aftercommit_queue::topology::{Inspection, unbound};

use super::client::{BARRIER, Client, text};
use super::error::unless_unmigrated;
use super::statements::messages_of;

pub(super) async fn declare(client: &Client, subscription: &Subscription) -> Result<(), StoreError> {
    let queue = text(&subscription.source);
    // The lock prevents a deadlock between declarations that name the same exchanges in another order.
    let mut sql = vec![
        client.lock("topology"),
        format!("INSERT INTO aftercommit_queue_queues (name) VALUES ({queue}) ON CONFLICT DO NOTHING"),
    ];
    // The default exchange needs no routes.
    for Binding { from, key } in subscription.bindings.iter().filter(|binding| !binding.from.is_empty()) {
        let exchange = text(from);
        sql.push(format!(
            "INSERT INTO aftercommit_queue_exchanges (name) VALUES ({exchange}) ON CONFLICT DO NOTHING; \
             INSERT INTO aftercommit_queue_routes (exchange, key, queue) VALUES ({exchange}, {}, {queue}) ON CONFLICT DO NOTHING",
            text(key)
        ));
    }
    client.write::<()>("declaring a queue", &sql.join("; ")).await.map(drop)
}

pub(super) async fn inspect(client: &Client, subscription: &Subscription) -> Result<Inspection, StoreError> {
    let sql = format!(
        "SELECT exchange, key FROM aftercommit_queue_queues LEFT JOIN aftercommit_queue_routes ON queue = name WHERE name = {}",
        text(&subscription.source)
    );
    let rows: Vec<(Option<String>, Option<String>)> =
        unless_unmigrated(client.read("reading a queue's routes", &sql).await)?;
    let source = !rows.is_empty();
    let routes: Vec<_> =
        rows.into_iter().filter_map(|(exchange, key)| Some(Binding::new(exchange?, key?))).collect();
    // No queue holds dead letters, so none can be missing.
    Ok(Inspection { source, dead_letters: true, unbound: unbound(subscription, &routes) })
}

/// The range of the unacknowledged messages. Returns `None` if the queue does not exist.
///
/// It returns once the acknowledgements that it has seen are durable, because inbox records are pruned and a move ends by it.
pub(super) async fn position(client: &Client, queue: &str) -> Result<Option<Position>, StoreError> {
    let messages = messages_of(queue);
    let sql = format!(
        "SELECT coalesce((SELECT min(position) FROM {messages}), 0), coalesce((SELECT max(position) FROM {messages}) + 1, 0) \
         FROM aftercommit_queue_queues WHERE name = {}; {BARRIER}",
        text(queue)
    );
    let mut rows: Vec<(i64, i64)> =
        unless_unmigrated(client.write("reading a queue's position", &sql).await)?;
    Ok(rows.pop().map(|(next, end)| Position::new(queue, next.unsigned_abs(), end.unsigned_abs())))
}

/// Counts the messages that match a condition. Returns `None` if the queue does not exist.
pub(super) async fn count(client: &Client, queue: &str, condition: &str) -> Result<Option<u64>, StoreError> {
    let sql = format!(
        "SELECT (SELECT count(*) FROM {} AND ({condition})) FROM aftercommit_queue_queues WHERE name = {}",
        messages_of(queue),
        text(queue)
    );
    let mut rows: Vec<(i64,)> = unless_unmigrated(client.read("counting a queue's messages", &sql).await)?;
    Ok(rows.pop().map(|(count,)| count.unsigned_abs()))
}
