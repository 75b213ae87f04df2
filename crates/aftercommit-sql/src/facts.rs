//! Losses in `inbox_losses`, and relays' heartbeats in `outbox_relays`.

pub(crate) mod conditions;
mod read;

use aftercommit_core::facts::{Loss, LossKind, RelayHeartbeat};
use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::control::Instance;
use aftercommit_inbox::control::facts::{Backlogs, FactStore, RecordedLoss, Reports, Side};
use async_trait::async_trait;

use crate::control::{ControlTables, if_allowed};
use crate::executor::{Database, Dialect, Durability, READ_WRITE, UPSERT, list};

#[async_trait]
impl FactStore for ControlTables {
    async fn check(&self, side: Side) -> Result<(), StoreError> {
        if side == Side::Outbox {
            return self.0.require("{relays}", READ_WRITE).await;
        }
        for table in ["{instances}", "{activity}"] {
            self.0.require(table, READ_WRITE).await?;
        }
        self.0.require("{losses}", UPSERT).await
    }

    async fn reports(&self) -> Result<Reports, StoreError> {
        read::reports(self).await
    }

    async fn backlogs(&self) -> Result<Backlogs, StoreError> {
        read::backlogs(&*self.0).await
    }

    async fn record_losses(
        &self,
        consumer: &ConsumerName,
        source: &str,
        losses: &[Loss],
    ) -> Result<(), StoreError> {
        let dialect = self.0.dialect();
        let upsert = |loss: &Loss| {
            format!(
                "INSERT INTO {{losses}} ({LOSS_KEY}, end_offset, detected_at) VALUES ({}, {end}, {}) \
                 {} end_offset = CASE WHEN {{losses}}.end_offset > {end} THEN {{losses}}.end_offset ELSE {end} END",
                loss_key(dialect, consumer.as_str(), source, loss),
                dialect.clock.now,
                dialect.on_duplicate(LOSS_KEY),
                end = loss.offsets.end,
            )
        };
        if losses.iter().any(Loss::is_of_source) {
            self.mark_route_missing(consumer, source).await?;
        }
        self.0.require("{losses}", UPSERT).await?;
        change_all(&*self.0, "recording a loss", losses.iter().map(upsert).collect()).await
    }

    async fn delete_losses(&self, losses: &[RecordedLoss]) -> Result<(), StoreError> {
        let delete = |RecordedLoss { consumer, source, loss, .. }: &RecordedLoss| {
            let key = loss_key(self.0.dialect(), consumer, source, loss);
            format!("DELETE FROM {{losses}} WHERE ({LOSS_KEY}, end_offset) = ({key}, {})", loss.offsets.end)
        };
        change_all(&*self.0, "acknowledging losses", losses.iter().map(delete).collect()).await
    }

    async fn forget_source(&self, consumer: &ConsumerName, source: &str) -> Result<(), StoreError> {
        let [consumer, source] = [consumer.as_str(), source].map(self.0.dialect().text);
        let delete =
            |table| format!("DELETE FROM {table} WHERE consumer_name = {consumer} AND source = {source}");
        let mut deletes = Vec::from(["{instances}", "{activity}"].map(delete));
        // No comparison will clear it any more. Earlier releases did not need this privilege.
        if self.0.allows("{losses}", &["SELECT", "DELETE"]).await? {
            deletes.push(format!("{} AND kind = '{}'", delete("{losses}"), LossKind::Difference.as_str()));
        }
        change_all(&*self.0, "forgetting a source", deletes).await
    }

    async fn forget_relays(&self) -> Result<u64, StoreError> {
        let ended = format!("FROM {{relays}} WHERE NOT ({})", is_running(self.0.dialect()));
        let sql = format!("SELECT 1 {ended}; DELETE {ended}");
        Ok(self.0.change("forgetting the relays", &sql, Durability::Full).await?.len() as u64)
    }
}

impl ControlTables {
    /// A route without a row is required by no relay that has published.
    async fn mark_route_missing(&self, consumer: &ConsumerName, source: &str) -> Result<(), StoreError> {
        // A relay then finds the route missing only by its own checks.
        if !self.0.allows("{routes}", &["SELECT", "UPDATE"]).await? {
            return Ok(());
        }
        let Dialect { clock, text, .. } = self.0.dialect();
        let sql = format!(
            "UPDATE {{routes}} SET missing_at = {}, version = version + 1 WHERE consumer_name = {} AND source = {}",
            clock.now,
            text(consumer.as_str()),
            text(source),
        );
        self.0.change("recording a missing route", &sql, Durability::Full).await.map(drop)
    }
}

/// It also deletes the expired relays, so the last relay's row stays until another runs.
pub(crate) async fn record_relay(db: &dyn Database, heartbeat: &RelayHeartbeat) -> Result<(), StoreError> {
    let dialect @ Dialect { clock, text, .. } = db.dialect();
    let [id, conditions] = [&*heartbeat.id, &conditions::encode_relay(heartbeat)].map(text);
    let now = clock.now;
    let has_stopped = heartbeat.has_stopped;
    let sql = format!(
        "DELETE FROM {{relays}} WHERE seen_at < {}; \
         INSERT INTO {{relays}} (instance, conditions, has_stopped, started_at, seen_at) \
         VALUES ({id}, {conditions}, {has_stopped}, {now}, {now}) \
         {} conditions = {conditions}, has_stopped = {has_stopped}, seen_at = {now}",
        clock.ago(Instance::EXPIRES_AFTER),
        dialect.on_duplicate("instance"),
    );
    let record = db.change("recording a relay's heartbeat", &sql, Durability::Unsynced);
    if_allowed(db, "{relays}", READ_WRITE, record).await.map(drop)
}

pub(crate) async fn running_relays(db: &dyn Database) -> Result<Vec<RelayHeartbeat>, StoreError> {
    relays(db, &format!("WHERE {}", is_running(db.dialect()))).await
}

pub(crate) async fn last_relay(db: &dyn Database) -> Result<Option<RelayHeartbeat>, StoreError> {
    Ok(relays(db, "ORDER BY seen_at DESC LIMIT 1").await?.pop())
}

async fn relays(db: &dyn Database, selection: &str) -> Result<Vec<RelayHeartbeat>, StoreError> {
    let sql = format!("SELECT instance, conditions FROM {{relays}} {selection}");
    let rows = if_allowed(db, "{relays}", READ_WRITE, db.select("listing the relays", &sql, &[])).await?;
    Ok(rows.iter().map(|row| conditions::decode_relay(row.string(0), &row.string(1))).collect())
}

const LOSS_KEY: &str = "consumer_name, source, kind, partition_name, first_offset, is_certain";

fn loss_key(dialect: &Dialect, consumer: &str, source: &str, loss: &Loss) -> String {
    let texts = list([consumer, source, loss.kind().as_str(), &loss.partition].map(dialect.text));
    format!("{texts}, {}, {}", loss.offsets.start, loss.is_certain)
}

fn is_running(dialect: &Dialect) -> String {
    format!("has_stopped = false AND seen_at >= {}", dialect.clock.ago(Instance::UNRESPONSIVE_AFTER))
}

async fn change_all(
    db: &dyn Database,
    call: &'static str,
    statements: Vec<String>,
) -> Result<(), StoreError> {
    if statements.is_empty() {
        return Ok(());
    }
    db.change(call, &statements.join("; "), Durability::Full).await.map(drop)
}
