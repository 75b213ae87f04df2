//! What the broker stores for a subscription, read over the REST API. All functions are cancel safe.

use aftercommit_core::BrokerError;
use aftercommit_core::driver::progress::Position;
use serde_json::Value;

use super::Location;
use super::admin::{ApiResponse, with_api};
use super::inspect::{both_exist, cursor_stats, missing, read_position, unexpected};
use super::settings::subscription_place;
use crate::config::Config;
use crate::entry_id::EntryId;
use crate::topic::{Topic, escaped};

/// The positions of a subscription in one partition. Each is the first entry after the range it describes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub(crate) read: EntryId,
    pub(crate) acknowledged: EntryId,
    stored: EntryId,
}

impl Cursor {
    pub(super) fn of(stats: &Value, subscription: &str) -> Option<Self> {
        Some(Self {
            read: read_position(stats, subscription)?,
            acknowledged: after(cursor_stats(stats, subscription)["markDeletePosition"].as_str()?)?,
            stored: after(stats["lastConfirmedEntry"].as_str()?)?,
        })
    }

    pub(super) fn position(&self, partition: &Topic) -> Position {
        // The last entry is reported in an empty ledger only if no other ledger has one.
        let end = if self.stored.entry == 0 { 0 } else { number(self.stored) };
        Position::new(partition.to_string(), number(self.acknowledged), end)
    }

    /// Whether every entry before this one is acknowledged. It may lie in a ledger that is still empty.
    pub(crate) fn has_acknowledged(&self, before: EntryId) -> bool {
        self.acknowledged >= before.min(self.stored)
    }
}

/// Later entries have higher numbers.
pub(super) fn number(id: EntryId) -> u128 {
    u128::from(id.ledger) << 64 | u128::from(id.entry)
}

pub(super) fn after(position: &str) -> Option<EntryId> {
    let (ledger, entry) = position.split_once(':')?;
    let entry = u64::try_from(entry.parse::<i64>().ok()?.checked_add(1)?).ok()?;
    Some(EntryId { ledger: ledger.parse().ok()?, entry })
}

/// `None`: the broker does not report it.
pub(crate) async fn cursor(
    config: &Config,
    topic: &Topic,
    subscription: &str,
) -> Result<Option<Cursor>, BrokerError> {
    Ok(internal_stats(config, topic).await?.and_then(|stats| Cursor::of(&stats, subscription)))
}

pub(super) async fn internal_stats(config: &Config, topic: &Topic) -> Result<Option<Value>, BrokerError> {
    let path = format!("{}/internalStats", topic.path());
    match with_api(config, move |api| api.get(&path)).await? {
        ApiResponse::Done(stats) => Ok(Some(stats)),
        _ => Ok(None),
    }
}

/// The first unacknowledged entry of each partition.
pub(crate) async fn positions(config: &Config, of: Location) -> Result<Vec<Position>, BrokerError> {
    let Location { topic, subscription, .. } = of;
    if !topic.is_persistent() {
        return Ok(Vec::new());
    }
    with_api(config, move |api| {
        let position = |partition: Topic| match api.get(&format!("{}/internalStats", partition.path()))? {
            ApiResponse::Done(stats) => Cursor::of(&stats, &subscription)
                .map(|cursor| cursor.position(&partition))
                .ok_or_else(|| missing(subscription_place(&partition, &subscription))),
            response => Err(unexpected(&partition, response)),
        };
        topic.partitions(both_exist(api, &topic, &subscription)?).into_iter().map(position).collect()
    })
    .await
}

/// The exact number of unacknowledged entries, over all partitions.
pub(crate) async fn backlog(config: &Config, topic: &Topic, subscription: &str) -> Result<u64, BrokerError> {
    count(config, topic, subscription, "msgBacklog").await
}

/// The same, without the entries that the broker knows to be delayed.
pub(crate) async fn lag(config: &Config, topic: &Topic, subscription: &str) -> Result<u64, BrokerError> {
    count(config, topic, subscription, "msgBacklogNoDelayed").await
}

async fn count(
    config: &Config,
    topic: &Topic,
    subscription: &str,
    field: &'static str,
) -> Result<u64, BrokerError> {
    let (topic, subscription) = (topic.clone(), subscription.to_owned());
    with_api(config, move |api| {
        let kind = if both_exist(api, &topic, &subscription)? > 0 { "partitioned-stats" } else { "stats" };
        match api.get(&format!("{}/{kind}?getPreciseBacklog=true", topic.path()))? {
            ApiResponse::Done(stats) => stats["subscriptions"][&subscription][field]
                .as_i64()
                // A difference of two counts can be negative for a moment.
                .map(|count| count.max(0).unsigned_abs())
                .ok_or_else(|| missing(subscription_place(&topic, &subscription))),
            response => Err(unexpected(&topic, response)),
        }
    })
    .await
}

/// The name of the consumer that receives a partition's messages. `None`: the broker does not report one.
pub(crate) async fn active_consumer(
    config: &Config,
    topic: &Topic,
    subscription: &str,
) -> Result<Option<String>, BrokerError> {
    let path = format!("{}/stats", topic.path());
    let ApiResponse::Done(stats) = with_api(config, move |api| api.get(&path)).await? else {
        return Ok(None);
    };
    Ok(stats["subscriptions"][subscription]["activeConsumerName"].as_str().map(str::to_owned))
}

/// The decompressed payload of an entry. `Ok(Err)`: why the broker refuses it.
pub(crate) async fn payload(
    config: &Config,
    topic: &Topic,
    entry: EntryId,
) -> Result<Result<Vec<u8>, String>, BrokerError> {
    let path = format!("{}/ledger/{}/entry/{}", topic.path(), entry.ledger, entry.entry);
    with_api(config, move |api| api.bytes(&path)).await
}

/// The subscription's oldest unacknowledged entry, if it is a chunk.
pub(crate) async fn oldest_chunk(
    config: &Config,
    topic: &Topic,
    subscription: &str,
) -> Result<Option<EntryId>, BrokerError> {
    let path = format!("{}/subscription/{}/position/1", topic.path(), escaped(subscription));
    let headers = with_api(config, move |api| api.headers(&path)).await?;
    let id = headers.get("x-pulsar-message-id").filter(|_| headers.contains_key("x-pulsar-chunk-id"));
    Ok(id.and_then(|id| {
        let mut numbers = id.to_str().ok()?.split(':').map(|number| number.parse().ok());
        Some(EntryId { ledger: numbers.next()??, entry: numbers.next()?? })
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn read_entries_are_acknowledged_once_the_mark_delete_position_passes() {
        for (mark, read, last, expected) in [
            ("7:-1", "7:1", "7:0", false),
            ("7:3", "7:5", "7:9", false),
            ("7:4", "7:5", "7:9", true),
            ("7:8", "9:0", "7:9", false),
            ("7:9", "9:0", "7:9", true),
        ] {
            let positions = json!({"markDeletePosition": mark, "readPosition": read});
            let stats = json!({"lastConfirmedEntry": last, "cursors": {"a+b": positions}});
            let cursor = Cursor::of(&stats, "a b").unwrap();
            assert_eq!(cursor.has_acknowledged(cursor.read), expected, "{cursor:?}");
        }
    }
}
