use std::time::Duration;

use sqlx::QueryBuilder;
use sqlx::mysql::MySqlPool;
use time::OffsetDateTime;

use super::outbox::{Aggregates, Sequences};
use crate::app;
use crate::error::Result;
use crate::fixture::Fixture;
use crate::mysql::Server;
use crate::payload::body;

/// Events per statement, which has at most 65,535 parameters.
const CHUNK: u32 = 5_000;

/// An outbox of sequenced events in MySQL, which separate connections fill and verify.
pub(crate) struct MySqlBacklog(MySqlPool);

impl MySqlBacklog {
    /// Creates the tables and adds due events for the run's queue, a millisecond apart.
    pub(crate) async fn fill(
        server: &Server,
        fixture: &Fixture,
        events: u32,
        aggregates: Aggregates,
    ) -> Result<Self> {
        let pool = server.store(&fixture.name, 1).await?.pool().clone();
        let (count, consecutive) = aggregates.layout(events);
        let (to, payload, now) = (app::destination(fixture), body(), OffsetDateTime::now_utc());
        for first in (0..events).step_by(CHUNK as usize) {
            let mut insert = QueryBuilder::new(
                "INSERT INTO outbox_events \
                 (event_type, destination, routing_key, payload, aggregate_id, sequence, next_attempt_at) ",
            );
            insert.push_values(first..events.min(first + CHUNK), |mut row, n| {
                row.push("'order.created'")
                    .push_bind(&to.name)
                    .push_bind(&to.routing_key)
                    .push_bind(&payload);
                row.push_bind(format!("order-{}", n / consecutive % count));
                row.push_bind(1 + n / (count * consecutive) * consecutive + n % consecutive);
                row.push_bind(now - Duration::from_millis((events - n).into()));
            });
            insert.build().execute(&pool).await?;
        }
        // Otherwise the server would do this during the run.
        sqlx::raw_sql("ANALYZE TABLE outbox_events").execute(&pool).await?;
        Ok(Self(pool))
    }

    pub(crate) async fn published_sequences(self) -> Result<Sequences> {
        let sql = "SELECT CONVERT(event_id USING utf8mb4), CONVERT(aggregate_id USING utf8mb4), sequence \
            FROM outbox_events WHERE published_at IS NOT NULL";
        let rows: Vec<(String, String, i64)> = sqlx::query_as(sql).fetch_all(&self.0).await?;
        self.0.close().await;
        Ok(rows.into_iter().map(|(id, aggregate, sequence)| (id, (aggregate, sequence))).collect())
    }
}
