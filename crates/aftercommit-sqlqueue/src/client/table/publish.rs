use std::collections::BTreeSet;

use aftercommit_core::Binding;
use aftercommit_core::driver::binding_key::matches;
use aftercommit_queue::{Envelope, Routed};
use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;
use time::OffsetDateTime;

use crate::client::clock;
use crate::client::write::Write;

/// Inserts a message into every queue that its destination routes to.
pub(crate) struct Publish {
    pub(crate) exchange: String,
    pub(crate) routing_key: String,
    pub(crate) envelope: Envelope,
}

/// Inserts nothing if the exchange has a pattern other than `#`. One statement therefore routes the messages of all other exchanges.
const MESSAGE: &str = "INSERT INTO aftercommit_queue_messages (queue) \
    SELECT id FROM aftercommit_queue_queues WHERE id IN (\
    SELECT queue FROM aftercommit_queue_routes WHERE exchange = ?1 AND key IN (?2, ?3) \
    UNION SELECT id FROM aftercommit_queue_queues WHERE ?1 = '' AND name = ?2) \
    AND NOT EXISTS (SELECT 1 FROM aftercommit_queue_routes WHERE exchange = ?1 AND key <> ?3 AND key GLOB '*[*#]*') \
    ORDER BY id RETURNING position";

const CANDIDATES: &str =
    "SELECT queue, key FROM aftercommit_queue_routes WHERE exchange = ?1 AND (key = ?2 OR key GLOB '*[*#]*')";

const COPY: &str = "INSERT INTO aftercommit_queue_messages (queue) VALUES (?1) RETURNING position";

const CONTENTS: &str = "INSERT INTO aftercommit_queue_contents (position, published_at, exchange, routing_key, \
    message_id, event_type, schema_version, aggregate_id, trace_id, correlation_id, occurred_at, occurred_nanos, \
    occurred_offset, key, headers, native, body) \
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17)";

const EXCHANGE: &str = "SELECT ?1 = '' OR EXISTS (SELECT 1 FROM aftercommit_queue_exchanges WHERE name = ?1)";

#[async_trait]
impl Write for Publish {
    type Answer = Routed;

    const NEEDS_LISTENER: bool = true;

    async fn run(&self, conn: &mut SqliteConnection) -> Result<Routed, sqlx::Error> {
        let mut positions: Vec<i64> = sqlx::query_scalar(MESSAGE)
            .bind(&self.exchange)
            .bind(&self.routing_key)
            .bind(Binding::ALL)
            .fetch_all(&mut *conn)
            .await?;
        if positions.is_empty() {
            positions = self.insert_by_patterns(conn).await?;
        }
        for position in &positions {
            self.insert_contents(conn, *position).await?;
        }
        if let Some(first) = positions.first() {
            return Ok(Routed::Stored(*first));
        }
        let exists: bool = sqlx::query_scalar(EXCHANGE).bind(&self.exchange).fetch_one(conn).await?;
        Ok(if exists { Routed::NoRoute } else { Routed::NoExchange })
    }

    fn makes_visible(answer: &Routed) -> bool {
        matches!(answer, Routed::Stored(_))
    }
}

impl Publish {
    /// Returns the position of the copy in each queue that has a matching route.
    async fn insert_by_patterns(&self, conn: &mut SqliteConnection) -> Result<Vec<i64>, sqlx::Error> {
        let routes: Vec<(i64, String)> = sqlx::query_as(CANDIDATES)
            .bind(&self.exchange)
            .bind(&self.routing_key)
            .fetch_all(&mut *conn)
            .await?;
        let matching = routes.iter().filter(|(_, pattern)| matches(pattern, &self.routing_key));
        let queues: BTreeSet<i64> = matching.map(|(queue, _)| *queue).collect();
        let mut positions = Vec::new();
        for queue in queues {
            let inserted: Vec<i64> = sqlx::query_scalar(COPY).bind(queue).fetch_all(&mut *conn).await?;
            positions.extend(inserted);
        }
        Ok(positions)
    }

    async fn insert_contents(&self, conn: &mut SqliteConnection, position: i64) -> Result<(), sqlx::Error> {
        let message = &self.envelope.message;
        let occurred = message.occurred_at;
        sqlx::query(CONTENTS)
            .bind(position)
            .bind(clock::now())
            .bind(&self.exchange)
            .bind(&self.routing_key)
            .bind(message.id.as_deref())
            .bind(&message.event_type)
            .bind(&message.schema_version)
            .bind(&message.aggregate_id)
            .bind(&message.trace_id)
            .bind(&message.correlation_id)
            .bind(occurred.map(OffsetDateTime::unix_timestamp))
            .bind(occurred.map(OffsetDateTime::nanosecond))
            .bind(occurred.map(|at| at.offset().whole_seconds()))
            .bind(message.key.as_deref())
            .bind(&self.envelope.headers)
            .bind(&self.envelope.native)
            .bind(message.body.as_deref())
            .execute(conn)
            .await
            .map(drop)
    }
}
