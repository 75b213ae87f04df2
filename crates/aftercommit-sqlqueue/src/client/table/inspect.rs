//! Read-only queries.

use aftercommit_core::driver::progress::Position;
use aftercommit_core::{Binding, Subscription};
use aftercommit_queue::topology::{Inspection, dead_letter_queue, unbound};
use sqlx::Row as _;
use sqlx::sqlite::SqliteConnection;

use crate::client::clock;

/// The message counts of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Depth {
    /// Ready for delivery.
    pub ready: u64,
    /// Released with a delay that has not elapsed.
    pub waiting: u64,
    /// Delivered and not yet settled.
    pub unsettled: u64,
}

impl Depth {
    /// Returns the sum of all three counts.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.ready + self.waiting + self.unsettled
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueStatus {
    pub(crate) queue: i64,
    /// Whether a claim would find a message.
    pub(crate) has_ready: bool,
}

pub(super) const STATUS: &str = "SELECT id, EXISTS (SELECT 1 FROM aftercommit_queue_messages \
    WHERE queue = q.id AND visible_at <= ?2) FROM aftercommit_queue_queues AS q WHERE name = ?1";

/// Returns `None` if the queue does not exist.
pub(crate) async fn status(
    conn: &mut SqliteConnection,
    queue: &str,
) -> Result<Option<QueueStatus>, sqlx::Error> {
    let row = sqlx::query(STATUS).bind(queue).bind(clock::now()).fetch_optional(conn).await?;
    row.map(|row| Ok(QueueStatus { queue: row.try_get(0)?, has_ready: row.try_get(1)? })).transpose()
}

pub(super) const STARTS_IN_FUTURE: &str = "SELECT EXISTS (SELECT 1 FROM aftercommit_queue_messages \
    WHERE queue = ?1 AND visible_at > ?2 AND visible_at - hidden_for > ?2)";

/// Whether a lease or delay starts in the future. The tolerance covers one that another process started since the clock
/// was read.
pub(crate) async fn starts_in_future(conn: &mut SqliteConnection, queue: i64) -> Result<bool, sqlx::Error> {
    const TOLERANCE: i64 = 1000;
    sqlx::query_scalar(STARTS_IN_FUTURE).bind(queue).bind(clock::now() + TOLERANCE).fetch_one(conn).await
}

const DEPTH: &str = "SELECT count(m.position) FILTER (WHERE visible_at <= ?2), \
    count(m.position) FILTER (WHERE visible_at > ?2 AND token IS NULL), \
    count(m.position) FILTER (WHERE visible_at > ?2 AND token IS NOT NULL) \
    FROM aftercommit_queue_queues AS q LEFT JOIN aftercommit_queue_messages AS m ON m.queue = q.id \
    WHERE q.name = ?1 GROUP BY q.id";

/// Returns `None` if the queue does not exist.
pub(crate) async fn depth(conn: &mut SqliteConnection, queue: &str) -> Result<Option<Depth>, sqlx::Error> {
    let row = sqlx::query(DEPTH).bind(queue).bind(clock::now()).fetch_optional(conn).await?;
    let Some(row) = row else { return Ok(None) };
    let count = |column: usize| Ok::<_, sqlx::Error>(row.try_get::<i64, _>(column)?.unsigned_abs());
    Ok(Some(Depth { ready: count(0)?, waiting: count(1)?, unsettled: count(2)? }))
}

const POSITION: &str = "SELECT coalesce(min(m.position), 0), coalesce(max(m.position) + 1, 0) \
    FROM aftercommit_queue_queues AS q LEFT JOIN aftercommit_queue_messages AS m ON m.queue = q.id \
    WHERE q.name = ?1 GROUP BY q.id";

/// The range of the unacknowledged messages. Returns `None` if the queue does not exist.
pub(crate) async fn position(
    conn: &mut SqliteConnection,
    queue: &str,
) -> Result<Option<Position>, sqlx::Error> {
    let range: Option<(u64, u64)> = sqlx::query_as(POSITION).bind(queue).fetch_optional(conn).await?;
    Ok(range.map(|(next, end)| Position::new(queue, next, end)))
}

const QUEUE: &str = "SELECT EXISTS (SELECT 1 FROM aftercommit_queue_queues WHERE name = ?1)";
const ROUTES: &str = "SELECT r.exchange, r.key FROM aftercommit_queue_routes AS r \
    JOIN aftercommit_queue_queues AS q ON q.id = r.queue WHERE q.name = ?1";
const SHARED: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type = 'table' \
    AND name NOT LIKE 'aftercommit\\_queue\\_%' ESCAPE '\\' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\')";

pub(crate) async fn inspect(
    conn: &mut SqliteConnection,
    subscription: &Subscription,
) -> Result<Inspection, sqlx::Error> {
    let source = sqlx::query_scalar(QUEUE).bind(&subscription.source).fetch_one(&mut *conn).await?;
    let dead = dead_letter_queue(subscription);
    let dead_letters = sqlx::query_scalar(QUEUE).bind(dead).fetch_one(&mut *conn).await?;
    let rows: Vec<(String, String)> =
        sqlx::query_as(ROUTES).bind(&subscription.source).fetch_all(conn).await?;
    let routes: Vec<_> = rows.into_iter().map(|(exchange, key)| Binding::new(exchange, key)).collect();
    Ok(Inspection { source, dead_letters, unbound: unbound(subscription, &routes) })
}

pub(crate) async fn has_other_tables(conn: &mut SqliteConnection) -> Result<bool, sqlx::Error> {
    sqlx::query_scalar(SHARED).fetch_one(conn).await
}
