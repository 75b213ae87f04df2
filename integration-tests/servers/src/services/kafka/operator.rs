use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::admin::Admin;
use super::probe;
use crate::error::{Error, Result};
use crate::wait::{self, NO_PROGRESS};

/// How long a responsive broker may take to list itself. A broker that was frozen for longer than its session is fenced
/// until its next heartbeat.
const UNFENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The boundary offsets of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    /// The first retained message.
    pub first: i64,
    /// One past the last message that readers of committed transactions may see.
    pub stable: i64,
    /// One past the last message.
    pub end: i64,
}

/// A group's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// The next offset to consume; `None` if the group never committed.
    pub committed: Option<i64>,
    /// The partition's boundaries, read after the committed offset.
    pub ends: Ends,
}

impl Lag {
    /// The number of offsets from the committed one (or else the first) to the end, including transaction markers and
    /// compaction gaps.
    #[must_use]
    pub fn offsets(self) -> i64 {
        self.ends.end - self.committed.unwrap_or(self.ends.first)
    }
}

/// The current state of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Kafka's name for the state, such as `Stable`, `Empty` or `PreparingRebalance`.
    pub state: String,
    /// Its members, in no order.
    pub members: Vec<Member>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// `client.id`
    pub client: String,
    /// `group.instance.id`, of a static member.
    pub instance: Option<String>,
    /// The assigned topics and partitions.
    pub partitions: Vec<(String, i32)>,
}

/// Inspects and administers Kafka with Kafka's own admin client, independently of the code under test. It caches
/// nothing and keeps working across broker restarts.
///
/// Every method blocks for one or two round trips (milliseconds), at most until the deadline. A broker that was just
/// thawed is given time to recover. A change has taken effect when its method returns. Concurrent requests run in turn.
///
/// # Errors
///
/// Every method fails immediately if the broker is down, and if it rejects the request, for example because a topic is
/// missing or already exists, or because a group still has members.
#[derive(Debug)]
pub struct Operator {
    bootstrap: String,
    admin: Admin,
}

impl Operator {
    /// Starts an operator for the plaintext listener at `HOST:PORT`, with a deadline for each request. Its JVM exits
    /// when the operator is dropped or this process ends. Fails if Kafka is not installed.
    pub fn at(bootstrap: &str, deadline: Duration) -> Result<Self> {
        Ok(Self { bootstrap: bootstrap.to_owned(), admin: Admin::start(bootstrap, deadline)? })
    }

    /// Creates a topic with these settings.
    pub fn create_topic(&self, topic: &str, partitions: i32, config: &[(&str, &str)]) -> Result<()> {
        let request =
            json!({"do": "create-topic", "topic": topic, "partitions": partitions, "config": map(config)});
        self.send(request).map(drop)
    }

    /// Deletes a topic.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        self.send(json!({"do": "delete-topic", "topic": topic})).map(drop)
    }

    /// Changes the given settings of a topic.
    pub fn configure_topic(&self, topic: &str, config: &[(&str, &str)]) -> Result<()> {
        self.send(json!({"do": "configure-topic", "topic": topic, "config": map(config)})).map(drop)
    }

    /// Adds partitions to a topic until there are `total`.
    pub fn add_partitions(&self, topic: &str, total: i32) -> Result<()> {
        self.send(json!({"do": "add-partitions", "topic": topic, "partitions": total})).map(drop)
    }

    /// Deletes the messages of a partition below the offset `before`, or all of them for -1.
    pub fn delete_records(&self, topic: &str, partition: i32, before: i64) -> Result<()> {
        let request =
            json!({"do": "delete-records", "topic": topic, "partition": partition, "before": before});
        self.send(request).map(drop)
    }

    /// The boundary offsets of each partition of the topic.
    pub fn ends(&self, topic: &str) -> Result<BTreeMap<i32, Ends>> {
        let response = self.send(json!({"do": "ends", "topic": topic}))?;
        let ends = rows(&response).map(|row| match row[..] {
            [partition, first, stable, end] => Ok((number(partition)?, Ends { first, stable, end })),
            _ => Err(unexpected(&response)),
        });
        ends.collect()
    }

    /// The group's committed offsets by partition. Partitions without a commit are omitted, so an unknown group has
    /// none.
    pub fn committed(&self, group: &str, topic: &str) -> Result<BTreeMap<i32, i64>> {
        let response = self.send(json!({"do": "committed", "group": group, "topic": topic}))?;
        let offsets = rows(&response).map(|row| match row[..] {
            [partition, offset] => Ok((number(partition)?, offset)),
            _ => Err(unexpected(&response)),
        });
        offsets.collect()
    }

    /// The group's position in each partition of the topic.
    pub fn lag(&self, group: &str, topic: &str) -> Result<BTreeMap<i32, Lag>> {
        let committed = self.committed(group, topic)?;
        let ends = self.ends(topic)?.into_iter();
        Ok(ends.map(|(p, ends)| (p, Lag { committed: committed.get(&p).copied(), ends })).collect())
    }

    /// Commits an offset for a group that has no members.
    pub fn commit(&self, group: &str, topic: &str, partition: i32, offset: i64) -> Result<()> {
        let request =
            json!({"do": "commit", "group": group, "topic": topic, "partition": partition, "offset": offset});
        self.send(request).map(drop)
    }

    /// The group's state and members; `None` if it does not exist.
    pub fn group(&self, group: &str) -> Result<Option<Group>> {
        let response = self.send(json!({"do": "group", "group": group}))?;
        if response.is_null() {
            return Ok(None);
        }
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let partition = |pair: &Value| {
            let partition = pair[1].as_i64().ok_or_else(|| unexpected(pair)).and_then(number)?;
            Ok((text(&pair[0]).ok_or_else(|| unexpected(pair))?, partition))
        };
        let member = |member: &Value| {
            let partitions = list(&member["partitions"]).iter().map(partition).collect::<Result<_>>()?;
            let client = text(&member["client"]).ok_or_else(|| unexpected(member))?;
            Ok(Member { client, instance: text(&member["instance"]), partitions })
        };
        let state = text(&response["state"]).ok_or_else(|| unexpected(&response))?;
        Ok(Some(Group {
            state,
            members: list(&response["members"]).iter().map(member).collect::<Result<_>>()?,
        }))
    }

    /// Deletes a group that has no members, and its offsets.
    pub fn delete_group(&self, group: &str) -> Result<()> {
        self.send(json!({"do": "delete-group", "group": group})).map(drop)
    }

    fn send(&self, request: Value) -> Result<Value> {
        // Otherwise the admin client would retry until its deadline and report only a timeout.
        let what = format!("kafka on {} to list a broker", self.bootstrap);
        wait::until(&what, UNFENCE_TIMEOUT, NO_PROGRESS, || probe::lists_broker(&self.bootstrap))?;
        self.admin.send(request)
    }
}

fn map(config: &[(&str, &str)]) -> Value {
    config.iter().map(|&(name, value)| (name.to_owned(), Value::from(value))).collect()
}

fn list(response: &Value) -> &[Value] {
    response.as_array().map_or(&[], Vec::as_slice)
}

fn rows(response: &Value) -> impl Iterator<Item = Vec<i64>> {
    list(response).iter().map(|row| list(row).iter().filter_map(Value::as_i64).collect())
}

fn number(partition: i64) -> Result<i32> {
    i32::try_from(partition).map_err(|e| Error::new(format!("partition {partition}: {e}")))
}

fn unexpected(response: &Value) -> Error {
    Error::new(format!("unexpected response from the admin client: {response}"))
}
