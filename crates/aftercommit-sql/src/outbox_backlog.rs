//! Measures the unpublished events.

use std::time::Duration;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{ConsumerName, Destination, Fault, StoreError};
use aftercommit_inbox::driver::control::facts::{EventBacklog, UnpublishedEvents};
use aftercommit_outbox::driver::Backlog;

use crate::executor::{Database, Dialect, Row};

/// A postponed event has waited since it occurred. Those that were refused most often are due last, so a sample from that end finds
/// them. One that was never claimed is only delayed by its producer.
pub(crate) fn of_events(dialect: &Dialect) -> String {
    let clock = &dialect.clock;
    let now = dialect.clock.now;
    let [due, postponed] = ["next_attempt_at", "occurred_at"].map(|time| clock.micros_between(time, now));
    let events = format!("FROM {{events}} {} WHERE", dialect.using("by_due"));
    let occurred = (clock.micros_of)("occurred_at");
    format!(
        "SELECT (SELECT count(*) {events} outcome IS NULL), \
         (SELECT {due} {events} outcome IS NULL AND next_attempt_at <= {now} \
         AND (locked_until IS NULL OR locked_until <= {now}) ORDER BY next_attempt_at LIMIT 1), \
         (SELECT max({postponed}) FROM (SELECT occurred_at, claims {events} outcome IS NULL AND next_attempt_at > {now} \
         ORDER BY next_attempt_at DESC LIMIT 1000) AS postponed WHERE claims > 0), \
         count(*), min({occurred}) {events} outcome = 'failed'"
    )
}

/// The scheduled events that are due, in the first columns of [`of_events`].
pub(crate) fn of_scheduled(Dialect { clock, .. }: &Dialect) -> String {
    let wait = clock.micros_between("min(not_before)", clock.now);
    format!("SELECT count(*), {wait} FROM {{scheduled}} WHERE not_before <= {}", clock.now)
}

pub(crate) fn decode(rows: &[Row]) -> EventBacklog {
    let mut backlog = EventBacklog::default();
    if let Some(row) = rows.first() {
        backlog.pending = row.count(0);
        backlog.failed = row.count(3);
        backlog.oldest_failed = row.time(4);
        backlog.longest_wait = Duration::from_micros(row.count(1).max(row.count(2)));
    }
    backlog
}

/// Measures the outbox, with the scheduled events that are due but have not been moved.
pub(crate) async fn read(db: &dyn Database) -> Result<Backlog, StoreError> {
    let events = decode(&db.select("counting events", &of_events(db.dialect())).await?);
    let due = match db.select("counting scheduled events", &of_scheduled(db.dialect())).await {
        // A locked table must not hide the other events. The status reports it.
        Err(error) if error.fault() == Fault::Conflict => {
            tracing::warn!(error = %inert(chain(&error)), "the backlog omits the scheduled events that are due");
            EventBacklog::default()
        }
        rows => decode(&rows?),
    };
    Ok(Backlog::new(events.pending + due.pending, events.failed, events.longest_wait.max(due.longest_wait)))
}

pub(crate) async fn by_destination(db: &dyn Database) -> Result<Vec<UnpublishedEvents>, StoreError> {
    let sql = "SELECT destination, routing_key, count(*) FROM (\
         SELECT destination, routing_key FROM {events} WHERE outcome IS NULL \
         UNION ALL SELECT destination, routing_key FROM {events} WHERE outcome = 'failed' \
         UNION ALL SELECT destination, routing_key FROM {scheduled}) AS unpublished GROUP BY 1, 2";
    Ok(db.select("counting the events of each destination", sql).await?.iter().map(of_destination).collect())
}

pub(crate) async fn missed_by(
    db: &dyn Database,
    consumer: &ConsumerName,
    source: &str,
) -> Result<Vec<UnpublishedEvents>, StoreError> {
    let [consumer, source] = [consumer.as_str(), source].map(db.dialect().text);
    let sql = format!(
        "SELECT destination, routing_key, count(*) FROM {{events}} WHERE published_at >= (\
         SELECT verified_at FROM {{routes}} WHERE consumer_name = {consumer} AND source = {source} AND missing_at IS NOT NULL) \
         GROUP BY 1, 2"
    );
    Ok(db
        .select("counting the events that a consumer has missed", &sql)
        .await?
        .iter()
        .map(of_destination)
        .collect())
}

fn of_destination(row: &Row) -> UnpublishedEvents {
    let destination = Destination::new(row.string(0)).with_routing_key(row.string(1));
    UnpublishedEvents::new(destination, row.count(2))
}
