use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::names::{subscription, topic};
use super::{Operator, odd};
use crate::error::{Doing, Error, Result};

/// Where a new subscription begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first message that is still there.
    Earliest,
    /// After the last one.
    Latest,
}

/// What a subscription has yet to do, over all partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Entries not acknowledged, counted one by one. The messages that a producer sent as one batch are one entry.
    pub entries: u64,
    /// Messages handed out and not acknowledged.
    pub unacked: u64,
}

/// A message in a subscription's backlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peeked {
    /// `LEDGER:ENTRY`
    pub id: String,
    /// The key, when there is one, in base64 when it is not a text.
    pub key: Option<String>,
    /// Its properties, as far as they are written in Latin-1.
    pub properties: BTreeMap<String, String>,
    /// The payload; of a batch the whole of it.
    pub payload: Vec<u8>,
}

/// A consumer that is connected to a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// Its name.
    pub name: String,
    /// `HOST:PORT` where its connection comes from.
    pub address: String,
    /// Since when, as the broker writes it.
    pub connected_since: String,
    /// Messages it was handed and did not acknowledge.
    pub unacked: u64,
}

impl Operator {
    /// Creates a subscription, to all partitions.
    ///
    /// # Errors
    ///
    /// When it exists, or the topic does not.
    pub fn create_subscription(&self, on: &str, name: &str, start: Start) -> Result<()> {
        let id = match start {
            Start::Earliest => -1,
            Start::Latest => i64::MAX,
        };
        self.admin.put(&subscription(on, name), Some(&json!({"ledgerId": id, "entryId": id})))
    }

    /// Deletes a subscription, whoever is connected to it.
    ///
    /// # Errors
    ///
    /// When there is none.
    pub fn delete_subscription(&self, on: &str, name: &str) -> Result<()> {
        self.admin.delete(&format!("{}?force=true", subscription(on, name)))
    }

    /// The subscriptions of a topic.
    ///
    /// # Errors
    ///
    /// When there is no such topic.
    pub fn subscriptions(&self, of: &str) -> Result<Vec<String>> {
        super::strings(&self.admin.get(&format!("{}/subscriptions", topic(of)))?)
    }

    /// Takes the first `count` entries of a topic without partitions for acknowledged.
    ///
    /// # Errors
    ///
    /// When there is no such subscription, or the topic has partitions.
    pub fn skip(&self, on: &str, name: &str, count: u64) -> Result<()> {
        self.admin.post(&format!("{}/skip/{count}", subscription(on, name)), None).map(drop)
    }

    /// What the subscription has yet to do.
    ///
    /// # Errors
    ///
    /// When there is no such topic or subscription.
    pub fn backlog(&self, on: &str, name: &str) -> Result<Backlog> {
        let stats = self.subscription(on, name)?;
        let number = |field: &str| stats[field].as_u64().ok_or_else(|| odd(&stats));
        Ok(Backlog { entries: number("msgBacklog")?, unacked: number("unackedMessages")? })
    }

    /// The consumers that are connected to the subscription right now.
    ///
    /// # Errors
    ///
    /// When there is no such topic or subscription.
    pub fn consumers(&self, on: &str, name: &str) -> Result<Vec<Subscriber>> {
        let stats = self.subscription(on, name)?;
        let consumers = stats["consumers"].as_array().ok_or_else(|| odd(&stats))?;
        let consumer = |consumer: &Value| {
            let text = |field: &str| consumer[field].as_str().map(str::to_owned).ok_or_else(|| odd(consumer));
            Ok(Subscriber {
                name: text("consumerName")?,
                address: text("address")?.trim_start_matches('/').to_owned(),
                connected_since: text("connectedSince")?,
                unacked: consumer["unackedMessages"].as_u64().ok_or_else(|| odd(consumer))?,
            })
        };
        consumers.iter().map(consumer).collect()
    }

    /// Looks at a message of the backlog without taking it; `position` counts entries from 1. `None` when there are
    /// not so many. Of a topic with partitions, ask for one of them (`TOPIC-partition-0`).
    ///
    /// # Errors
    ///
    /// When there is no such topic or subscription.
    pub fn peek(&self, on: &str, name: &str, position: u64) -> Result<Option<Peeked>> {
        if position > self.backlog(on, name)?.entries {
            return Ok(None);
        }
        let path = format!("{}/position/{position}", subscription(on, name));
        let mut answer = self.admin.send("GET", &path, None)?;
        let payload = answer.body_mut().read_to_vec().doing(|| format!("reading {path}"))?;
        if !answer.status().is_success() {
            let status = answer.status().as_u16();
            return Err(Error::new(format!("{path}: {status} {}", String::from_utf8_lossy(&payload))));
        }
        let mut found = Peeked { id: String::new(), key: None, properties: BTreeMap::new(), payload };
        for (header, value) in answer.headers() {
            // What else there is in it is lost on the way.
            let value: String = value.as_bytes().iter().copied().map(char::from).collect();
            match header.as_str() {
                "x-pulsar-message-id" => found.id = value,
                "x-pulsar-partition-key" => found.key = Some(value),
                "x-pulsar-property" => {
                    found.properties = serde_json::from_str(&value).doing(|| format!("reading {value}"))?;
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
