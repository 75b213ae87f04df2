use std::collections::HashMap;
use std::fmt;

use sqlx::postgres::PgConnection;
use sqlx::{Connection as _, raw_sql};

use crate::app;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::payload::body;
use crate::target::Target;

/// An outbox that a separate connection fills before a run and verifies afterwards.
pub(crate) struct Outbox {
    database: PgConnection,
    /// The database's time when the last events were appended.
    since: String,
    /// The number of blocked events.
    stuck: i64,
}

/// The number of aggregates in a backlog, and the order in which their events were written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Aggregates {
    /// One event of each in turn.
    Interleaved(u32),
    /// All events of one, then all of the next.
    Serial(u32),
}

impl Aggregates {
    /// The number of aggregates, and how many events of each are written at a time.
    pub(super) const fn layout(self, events: u32) -> (u32, u32) {
        match self {
            Self::Interleaved(count) => (count, 1),
            Self::Serial(count) => (count, events.div_ceil(count)),
        }
    }
}

/// The aggregate and sequence of each published event, by id.
pub(crate) type Sequences = HashMap<String, (String, i64)>;

impl fmt::Display for Aggregates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interleaved(1) | Self::Serial(1) => write!(f, "one aggregate"),
            Self::Interleaved(count) => write!(f, "{count} interleaved aggregates"),
            Self::Serial(count) => write!(f, "{count} consecutive aggregates"),
        }
    }
}

/// How many published events are written at once.
const CHUNK: u32 = 1_000_000;

const PUBLISHED: &str = "INSERT INTO outbox_events (destination, payload, status, published_at, claims) \
    SELECT 'long ago', '\\x7b7d', 'published', now() - interval '1 day', 1 \
    FROM generate_series($1::bigint, $2::bigint)";

const SCHEDULED: &str = "INSERT INTO outbox_scheduled (destination, payload, aggregate_id, not_before) \
    SELECT 'tomorrow', '\\x7b7d', 'order-' || n % 100, now() + interval '1 day' FROM generate_series(1, $1::bigint) AS n";

const PENDING: &str = "INSERT INTO outbox_events (event_type, destination, routing_key, payload) \
    SELECT 'order.created', $1, $2, $3 FROM generate_series(1, $4::bigint)";

/// Writes $4 events a millisecond apart. $5 aggregates take turns, each with $6 events at a time, after sequence $7.
const SEQUENCED: &str = "INSERT INTO outbox_events \
    (event_type, destination, routing_key, payload, aggregate_id, sequence, next_attempt_at) \
    SELECT 'order.created', $1, $2, $3, 'order-' || n / $6 % $5, $7 + 1 + n / ($5 * $6) * $6 + n % $6, \
    now() - ($4 - n) * interval '1 ms' FROM generate_series(0, $4 - 1) AS n";

/// The first event of each aggregate is not due until tomorrow.
const STUCK: &str = "INSERT INTO outbox_events (destination, payload, aggregate_id, sequence, next_attempt_at) \
    SELECT 'nowhere', '\\x7b7d', 'stuck-' || aggregate, sequence, \
    CASE WHEN sequence = 1 THEN now() + interval '1 day' ELSE now() END \
    FROM generate_series(1, 20000) AS aggregate, generate_series(1, 5) AS sequence";

/// Uses only indexes, because the table may be very large.
const COUNT: &str = "SELECT count(*), count(DISTINCT xmin::text), \
    (SELECT count(*) FROM outbox_events WHERE outcome IS NULL) + \
    (SELECT count(*) FROM outbox_events WHERE outcome = 'failed') \
    FROM outbox_events WHERE published_at >= $1::timestamptz";

impl Outbox {
    /// Creates the tables if they are missing.
    pub(crate) async fn open(target: &Target, schema: &str) -> Result<Self> {
        app::store(target, schema, 1).await?;
        let database = PgConnection::connect_with(&target.within(schema)).await?;
        Ok(Self { database, since: String::new(), stuck: 0 })
    }

    /// Adds events that were published yesterday.
    pub(crate) async fn add_published(&mut self, rows: u32) -> Result<()> {
        for first in (1..=rows).step_by(CHUNK as usize) {
            let last = rows.min(first + (CHUNK - 1));
            sqlx::query(PUBLISHED)
                .bind(i64::from(first))
                .bind(i64::from(last))
                .execute(&mut self.database)
                .await?;
            eprintln!("inserted {last} of {rows} published events");
        }
        Ok(())
    }

    /// Adds events that are due tomorrow.
    pub(crate) async fn add_scheduled(&mut self, events: u32) -> Result<()> {
        eprintln!("inserting {events} scheduled events");
        sqlx::query(SCHEDULED).bind(i64::from(events)).execute(&mut self.database).await?;
        raw_sql("VACUUM (ANALYZE) outbox_scheduled").execute(&mut self.database).await?;
        Ok(())
    }

    /// Adds events that are blocked behind earlier ones of their aggregates.
    pub(crate) async fn add_stuck(&mut self) -> Result<()> {
        let added = raw_sql(STUCK).execute(&mut self.database).await?.rows_affected();
        self.stuck += i64::try_from(added).unwrap_or(i64::MAX);
        Ok(())
    }

    /// Adds due events for the run's queue.
    pub(crate) async fn append(&mut self, events: u32, fixture: &Fixture) -> Result<()> {
        let to = app::destination(fixture);
        let append =
            sqlx::query(PENDING).bind(to.name).bind(to.routing_key).bind(body()).bind(i64::from(events));
        append.execute(&mut self.database).await?;
        self.since = sqlx::query_scalar("SELECT now()::text").fetch_one(&mut self.database).await?;
        Ok(())
    }

    /// Adds due events with sequence numbers for the run's queue.
    pub(crate) async fn append_sequenced(
        &mut self,
        events: u32,
        aggregates: Aggregates,
        fixture: &Fixture,
    ) -> Result<()> {
        let last = "SELECT coalesce(max(sequence), 0) FROM outbox_events WHERE aggregate_id = 'order-0'";
        let last: i64 = sqlx::query_scalar(last).fetch_one(&mut self.database).await?;
        let (count, consecutive) = aggregates.layout(events);
        let to = app::destination(fixture);
        let append = sqlx::query(SEQUENCED).bind(to.name).bind(to.routing_key).bind(body());
        let append = append.bind(i64::from(events)).bind(i64::from(count)).bind(i64::from(consecutive));
        append.bind(last).execute(&mut self.database).await?;
        Ok(())
    }

    /// The published events after a sequence, numbered from 1.
    pub(crate) async fn published_sequences(mut self, after: i64) -> Result<Sequences> {
        let sql = "SELECT event_id, aggregate_id, sequence - $1 FROM outbox_events WHERE published_at IS NOT NULL AND sequence > $1";
        let rows: Vec<(String, String, i64)> =
            sqlx::query_as(sql).bind(after).fetch_all(&mut self.database).await?;
        self.database.close().await?;
        Ok(rows.into_iter().map(|(id, aggregate, sequence)| (id, (aggregate, sequence))).collect())
    }

    /// Otherwise autovacuum would do this during the run.
    pub(crate) async fn analyse(&mut self) -> Result<()> {
        raw_sql("VACUUM (ANALYZE) outbox_events").execute(&mut self.database).await?;
        Ok(())
    }

    /// Gives the table the statistics of a healthy outbox, and keeps them, as autovacuum does until a tenth of a large
    /// table has changed.
    pub(crate) async fn add_analysed_history(&mut self) -> Result<()> {
        raw_sql("ALTER TABLE outbox_events SET (autovacuum_enabled = off)")
            .execute(&mut self.database)
            .await?;
        sqlx::query(PUBLISHED).bind(1_i64).bind(20_000_i64).execute(&mut self.database).await?;
        self.analyse().await
    }

    /// Checks that every event is marked as published, and returns the number of transactions that marked them.
    pub(crate) async fn verify(mut self, events: u32) -> Result<i64> {
        let count = sqlx::query_as(COUNT).bind(&self.since).fetch_one(&mut self.database);
        let (published, commits, left): (i64, i64, i64) = count.await?;
        if published != i64::from(events) || left != self.stuck {
            return Err(Error::new(format!(
                "{published} of {events} events are marked as published; {left} are pending or failed"
            )));
        }
        self.database.close().await?;
        Ok(commits)
    }
}
