use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::names::{subscription, topic};
use super::{Operator, unexpected};
use crate::error::{Context, Error, Result};

/// Where a new subscription begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first retained message.
    Earliest,
    /// After the last one.
    Latest,
}

/// A subscription's backlog, across all partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The exact number of unacknowledged entries. A producer's batch is one entry.
    pub entries: u64,
    /// Messages delivered but not acknowledged.
    pub unacked: u64,
}

/// A message in a subscription's backlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peeked {
    /// `LEDGER:ENTRY`
    pub id: String,
    /// The key, in base64 if it is binary.
    pub key: Option<String>,
    /// Its properties. Only Latin-1 characters are preserved.
    pub properties: BTreeMap<String, String>,
    /// The payload, or the whole batch.
    pub payload: Vec<u8>,
}

/// A consumer that is connected to a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// Its name.
    pub name: String,
    /// The `HOST:PORT` it connects from.
    pub address: String,
    /// When it connected, in the broker's format.
    pub connected_since: String,
    /// Messages delivered to it but not acknowledged.
    pub unacked: u64,
}

impl Operator {
    /// Creates a subscription, to all partitions.
    pub fn create_subscription(&self, on: &str, name: &str, start: Start) -> Result<()> {
        let id = match start {
            Start::Earliest => -1,
            Start::Latest => i64::MAX,
        };
        self.admin.put(&subscription(on, name), Some(&json!({"ledgerId": id, "entryId": id})))
    }

    /// Deletes a subscription, even if consumers are connected.
    pub fn delete_subscription(&self, on: &str, name: &str) -> Result<()> {
        self.admin.delete(&format!("{}?force=true", subscription(on, name)))
    }

    /// The subscriptions of a topic.
    pub fn subscriptions(&self, of: &str) -> Result<Vec<String>> {
        super::strings(&self.admin.get(&format!("{}/subscriptions", topic(of)))?)
    }

    /// Acknowledges the first `count` entries of a non-partitioned topic.
    pub fn skip(&self, on: &str, name: &str, count: u64) -> Result<()> {
        self.admin.post(&format!("{}/skip/{count}", subscription(on, name)), None).map(drop)
    }

    /// The subscription's backlog.
    pub fn backlog(&self, on: &str, name: &str) -> Result<Backlog> {
        let stats = self.subscription(on, name)?;
        let number = |field: &str| stats[field].as_u64().ok_or_else(|| unexpected(&stats));
        Ok(Backlog { entries: number("msgBacklog")?, unacked: number("unackedMessages")? })
    }

    /// The consumers that are connected to the subscription right now.
    pub fn consumers(&self, on: &str, name: &str) -> Result<Vec<Subscriber>> {
        let stats = self.subscription(on, name)?;
        let consumers = stats["consumers"].as_array().ok_or_else(|| unexpected(&stats))?;
        let consumer = |consumer: &Value| {
            let text =
                |field: &str| consumer[field].as_str().map(str::to_owned).ok_or_else(|| unexpected(consumer));
            Ok(Subscriber {
                name: text("consumerName")?,
                address: text("address")?.trim_start_matches('/').to_owned(),
                connected_since: text("connectedSince")?,
                unacked: consumer["unackedMessages"].as_u64().ok_or_else(|| unexpected(consumer))?,
            })
        };
        consumers.iter().map(consumer).collect()
    }

    /// Reads the backlog entry at `position` (from 1) without consuming it; `None` past the end. For a partitioned
    /// topic, name a partition (`TOPIC-partition-0`).
    pub fn peek(&self, on: &str, name: &str, position: u64) -> Result<Option<Peeked>> {
        if position > self.backlog(on, name)?.entries {
            return Ok(None);
        }
        let path = format!("{}/position/{position}", subscription(on, name));
        let mut response = self.admin.send("GET", &path, None)?;
        let payload = response.body_mut().read_to_vec().with_context(|| format!("reading {path}"))?;
        if !response.status().is_success() {
            let status = response.status().as_u16();
            return Err(Error::new(format!("{path}: {status} {}", String::from_utf8_lossy(&payload))));
        }
        let mut found = Peeked { id: String::new(), key: None, properties: BTreeMap::new(), payload };
        for (header, value) in response.headers() {
            // Header values are Latin-1; the broker has already dropped other characters.
            let value: String = value.as_bytes().iter().copied().map(char::from).collect();
            match header.as_str() {
                "x-pulsar-message-id" => found.id = value,
                "x-pulsar-partition-key" => found.key = Some(value),
                "x-pulsar-property" => {
                    found.properties =
                        serde_json::from_str(&value).with_context(|| format!("reading {value}"))?;
                }
                _ => {}
            }
        }
        Ok(Some(found))
    }

    fn subscription(&self, on: &str, name: &str) -> Result<Value> {
        let mut stats = self.stats(on)?;
        match stats["subscriptions"].get_mut(name) {
            Some(found) => Ok(found.take()),
            None => Err(Error::new(format!("{on} has no subscription {name}"))),
        }
    }
}
