//! Losses in `inbox_losses`, and relays' heartbeats in `outbox_relays`.

pub(crate) mod conditions;
pub(crate) mod read;

use aftercommit_core::driver::facts::{Loss, LossKind, RelayHeartbeat};
use aftercommit_core::{ConsumerName, StoreError};
use aftercommit_inbox::driver::control::Instance;
use aftercommit_inbox::driver::control::facts::RecordedLoss;

use crate::executor::{Database, Dialect, Durability, Row, list};
use crate::liveness::LockId;

pub(crate) async fn record_losses(
    database: &dyn Database,
    consumer: &ConsumerName,
    source: &str,
    losses: &[Loss],
) -> Result<(), StoreError> {
    let dialect = database.dialect();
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
        mark_route_missing(database, consumer, source).await?;
    }
    change_all(database, "recording a loss", losses.iter().map(upsert).collect()).await
}

pub(crate) async fn delete_losses(
    database: &dyn Database,
    losses: &[RecordedLoss],
) -> Result<(), StoreError> {
    let delete = |RecordedLoss { consumer, source, loss, .. }: &RecordedLoss| {
        let key = loss_key(database.dialect(), consumer, source, loss);
        format!("DELETE FROM {{losses}} WHERE ({LOSS_KEY}, end_offset) = ({key}, {})", loss.offsets.end)
    };
    change_all(database, "acknowledging losses", losses.iter().map(delete).collect()).await
}

pub(crate) async fn forget_source(
    database: &dyn Database,
    consumer: &ConsumerName,
    source: &str,
) -> Result<(), StoreError> {
    let [consumer, source] = [consumer.as_str(), source].map(database.dialect().text);
    let delete =
        |table| format!("DELETE FROM {table} WHERE consumer_name = {consumer} AND source = {source}");
    // No comparison will clear a difference any more.
    let difference = format!("{} AND kind = '{}'", delete("{losses}"), LossKind::Difference.as_str());
    let deletes = vec![delete("{instances}"), delete("{activity}"), difference];
    change_all(database, "forgetting a source", deletes).await
}

pub(crate) async fn forget_relays(database: &dyn Database) -> Result<u64, StoreError> {
    let ended = format!("FROM {{relays}} WHERE NOT ({})", is_running(database.dialect()));
    let sql = format!("SELECT 1 {ended}; DELETE {ended}");
    Ok(database.change("forgetting the relays", &sql, Durability::Full).await?.len() as u64)
}

/// A route without a row is required by no relay that has published.
async fn mark_route_missing(
    database: &dyn Database,
    consumer: &ConsumerName,
    source: &str,
) -> Result<(), StoreError> {
    let Dialect { clock, text, .. } = database.dialect();
    let sql = format!(
        "UPDATE {{routes}} SET missing_at = {}, version = version + 1 WHERE consumer_name = {} AND source = {}",
        clock.now,
        text(consumer.as_str()),
        text(source),
    );
    database.change("recording a missing route", &sql, Durability::Full).await.map(drop)
}

const HEARTBEATS_PER_MINUTE: u64 = 12;

/// Once a minute it also deletes the expired relays, so the last relay's row stays until another runs.
pub(crate) async fn record_relay(
    db: &dyn Database,
    heartbeat: &RelayHeartbeat,
    lock: Option<LockId>,
) -> Result<(), StoreError> {
    let dialect @ Dialect { clock, text, .. } = db.dialect();
    let [id, conditions] = [&*heartbeat.id, &conditions::encode_relay(heartbeat, lock)].map(text);
    let now = clock.now;
    let has_stopped = heartbeat.has_stopped;
    let mut delete = String::new();
    if heartbeat.number.saturating_sub(1).is_multiple_of(HEARTBEATS_PER_MINUTE) {
        delete = format!("DELETE FROM {{relays}} WHERE seen_at < {}; ", clock.ago(Instance::EXPIRES_AFTER));
    }
    let sql = format!(
        "{delete}INSERT INTO {{relays}} (instance, conditions, has_stopped, started_at, seen_at) \
         VALUES ({id}, {conditions}, {has_stopped}, {now}, {now}) \
         {} conditions = {conditions}, has_stopped = {has_stopped}, seen_at = {now}",
        dialect.on_duplicate("instance"),
    );
    db.change("recording a relay's heartbeat", &sql, Durability::Unsynced).await.map(drop)
}

pub(crate) async fn running_relays(db: &dyn Database) -> Result<Vec<RelayHeartbeat>, StoreError> {
    relays(db, &format!("WHERE {}", is_running(db.dialect()))).await
}

/// Returns the running relays that have recorded a lock.
pub(crate) async fn relay_locks(db: &dyn Database) -> Result<Vec<(RelayHeartbeat, LockId)>, StoreError> {
    let sql = format!("SELECT instance, conditions FROM {{relays}} WHERE {}", is_running(db.dialect()));
    let with_lock = |row: &Row| {
        let text = row.string(1);
        Some((conditions::decode_relay(row.string(0), &text), conditions::decode_lock(&text)?))
    };
    Ok(db.select("listing the relays", &sql).await?.iter().filter_map(with_lock).collect())
}

pub(crate) async fn last_relay(db: &dyn Database) -> Result<Option<RelayHeartbeat>, StoreError> {
    Ok(relays(db, "ORDER BY seen_at DESC LIMIT 1").await?.pop())
}

async fn relays(db: &dyn Database, selection: &str) -> Result<Vec<RelayHeartbeat>, StoreError> {
    let sql = format!("SELECT instance, conditions FROM {{relays}} {selection}");
    let rows = db.select("listing the relays", &sql).await?;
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
