//! Records the broker's publishers, and closes it once they and its consumers are ready for another broker.

use aftercommit_core::StoreError;
use aftercommit_core::driver::facts::process_name;
use aftercommit_core::driver::{chain, inert};
use sqlx::AssertSqlSafe;
use uuid::Uuid;

use super::client::{Client, PUBLISHERS_LOCK};
use super::error::unless_unmigrated;
use super::routing;
use super::statements::UNSYNCED;
use crate::dialect::postgres::prepared::Literal;

pub(super) const CLOSED: &str =
    "the broker is closed to publishers, because its services have moved to another";
pub(super) const REOPEN: &str =
    "use the new broker's URL, or to return, run UPDATE aftercommit_queue_broker SET closed_at = NULL";

/// For how long a publisher's heartbeat and a consumer's readiness count.
const VALIDITY: &str = "interval '20 s'";

/// The number of publishers or queues that a message names.
const LISTED: usize = 5;

/// A publisher's row.
pub(super) struct Registration(Uuid);

impl Registration {
    pub(super) async fn begin(client: &Client) -> Result<Self, StoreError> {
        let registration = Self(Uuid::new_v4());
        registration.renew(client).await.map(|()| registration)
    }

    /// It also deletes the rows of killed processes, and notices when the broker's URL leads to another database.
    pub(super) async fn renew(&self, client: &Client) -> Result<(), StoreError> {
        let sql = client.fill(&format!(
            "WITH killed AS (DELETE FROM aftercommit_queue_publishers WHERE id = ANY (ARRAY(SELECT id FROM aftercommit_queue_publishers \
                 WHERE seen_at < now() - {VALIDITY} AND id <> $1::text::uuid FOR UPDATE SKIP LOCKED))) \
             INSERT INTO aftercommit_queue_publishers (id, process, seen_at) SELECT $1::text::uuid, $2, now() WHERE {UNSYNCED} \
             ON CONFLICT (id) DO UPDATE SET seen_at = now() RETURNING {}",
            routing::fingerprint()
        ));
        let query = sqlx::query(AssertSqlSafe(sql)).bind(self.0.to_string()).bind(process_name());
        let _turn = client.connections.take_turn().await;
        let rows: Vec<(String,)> = unless_unmigrated(client.fetch("recording a publisher", query).await)?;
        client.forget_routing_unless(rows.first().map(|(fingerprint,)| fingerprint.as_str()));
        Ok(())
    }

    pub(super) async fn end(self, client: &Client) {
        let sql = format!("DELETE FROM aftercommit_queue_publishers WHERE id = '{}'", self.0);
        if let Err(error) = client.write::<()>("deleting a publisher", &sql).await {
            tracing::debug!(error = %inert(chain(&error)), "failed to delete the publisher's row; it will expire");
        }
    }
}

/// See [`Handover::close`](aftercommit_core::driver::handover::Handover::close).
pub(super) async fn close(client: &Client, queues: &[&str]) -> Result<Option<String>, StoreError> {
    let sql = format!(
        "{}; UPDATE aftercommit_queue_queues SET ready_to_move_at = now() \
             WHERE name = ANY ({}) AND (SELECT closed_at IS NULL FROM aftercommit_queue_broker); \
         WITH obstacle AS (\
             SELECT true AS is_publisher, process AS name FROM aftercommit_queue_publishers WHERE seen_at > now() - {VALIDITY} \
             UNION ALL SELECT false, name FROM aftercommit_queue_queues WHERE (ready_to_move_at > now() - {VALIDITY}) IS NOT TRUE), \
         closed AS (UPDATE aftercommit_queue_broker SET closed_at = now() WHERE closed_at IS NULL AND NOT EXISTS (SELECT FROM obstacle)) \
         SELECT * FROM obstacle WHERE (SELECT closed_at IS NULL FROM aftercommit_queue_broker)",
        client.lock(PUBLISHERS_LOCK),
        Literal::array(queues).into_sql(),
    );
    let mut obstacles: Vec<(bool, String)> =
        unless_unmigrated(client.write("closing the broker", &sql).await)?;
    obstacles.sort();
    let list = |of_publishers: bool| {
        let names = obstacles.iter().filter(|(is_publisher, _)| *is_publisher == of_publishers);
        let names = Vec::from_iter(names.map(|(_, name)| name.as_str()).take(LISTED));
        (!names.is_empty()).then(|| names.join(", "))
    };
    let publishers = list(true).map(|processes| format!("these processes still publish to it: {processes}"));
    let queues = list(false).map(|queues| {
        format!("no consumer is moving from these queues: {queues} (deploy it with the previous broker, or remove it with `aftercommit consumer retire`)")
    });
    Ok(publishers.into_iter().chain(queues).reduce(|first, second| format!("{first}; {second}")))
}
