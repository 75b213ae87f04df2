//! Inspects and administers a server that xtask started, independently of the code under test.

use std::time::Duration;

use serde_json::json;

use crate::error::{Error, Result};
use crate::services::rest::RestClient;

/// A consumer group's messages in one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Depth {
    /// Messages that wait for delivery. For an orderly group, this includes the unacknowledged ones.
    pub ready: u64,
    /// Invisible messages. A restart resets this count and the next.
    pub unsettled: u64,
    /// Messages of a DELAY topic that are not due yet.
    pub delayed: u64,
}

/// A client for the API of `Standalone.java`. Every method blocks.
///
/// # Errors
///
/// Every method fails if the server is down or rejects the request.
#[derive(Debug)]
pub struct Operator(RestClient);

impl Operator {
    pub(super) fn at(url: &str) -> Self {
        Self(RestClient::at(url, None, Duration::from_secs(60)))
    }

    /// Runs an `mqadmin` command, such as `deleteTopic -c DefaultCluster -t orders`. Arguments contain no spaces.
    pub fn mqadmin(&self, command: &str) -> Result<()> {
        self.0.post("mqadmin", Some(&json!(command.split(' ').collect::<Vec<_>>()))).map(drop)
    }

    /// Deletes a topic.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        self.mqadmin(&format!("deleteTopic -c DefaultCluster -t {topic}"))
    }

    /// Counts a group's messages. Fails if the topic does not exist.
    pub fn depth(&self, topic: &str, group: &str) -> Result<Depth> {
        let counts = self.0.post("depth", Some(&json!([topic, group])))?;
        let count = |name| counts[name].as_u64().ok_or_else(|| Error::new(format!("invalid depth {counts}")));
        Ok(Depth { ready: count("ready")?, unsettled: count("unsettled")?, delayed: count("delayed")? })
    }

    /// The names of all topics, followed by those of all groups.
    pub fn names(&self) -> Result<Vec<String>> {
        let names = self.0.post("names", Some(&json!([])))?;
        let all = ["topics", "groups"].into_iter().filter_map(|kind| names[kind].as_array()).flatten();
        Ok(all.filter_map(|name| name.as_str().map(str::to_owned)).collect())
    }
}
