use serde_json::{Value, json};

use super::names::{escaped, full_name, namespace, topic};
use super::{Operator, strings, unexpected};
use crate::error::Result;

impl Operator {
    /// Creates a topic, partitioned if `partitions` is given.
    pub fn create_topic(&self, name: &str, partitions: Option<u32>) -> Result<()> {
        match partitions {
            Some(count) => self.admin.put(&format!("{}/partitions", topic(name)), Some(&json!(count))),
            None => self.admin.put(&topic(name), None),
        }
    }

    /// Adds partitions to a topic that has some, until there are `total`.
    pub fn add_partitions(&self, name: &str, total: u32) -> Result<()> {
        self.admin.post(&format!("{}/partitions", topic(name)), Some(&json!(total))).map(drop)
    }

    /// How many partitions the topic has; 0 when it is not partitioned.
    pub fn partitions(&self, name: &str) -> Result<u64> {
        let response = self.admin.get(&format!("{}/partitions", topic(name)))?;
        response["partitions"].as_u64().ok_or_else(|| unexpected(&response))
    }

    /// Deletes a topic and its partitions, even if clients are connected.
    pub fn delete_topic(&self, name: &str) -> Result<()> {
        let partitions = if self.partitions(name)? > 0 { "/partitions" } else { "" };
        self.admin.delete(&format!("{}{partitions}?force=true", topic(name)))
    }

    /// The topics of a namespace as `persistent://TENANT/NAMESPACE/TOPIC`, with one entry per partition.
    pub fn topics(&self, name: &str) -> Result<Vec<String>> {
        strings(&self.admin.get(&format!("{}/topics", namespace(name)))?)
    }

    /// Unloads a topic, which disconnects all its producers and consumers.
    pub fn unload(&self, name: &str) -> Result<()> {
        self.admin.put(&format!("{}/unload", topic(name)), None)
    }

    /// Permanently closes a non-partitioned topic for publishing.
    pub fn terminate(&self, name: &str) -> Result<()> {
        self.admin.post(&format!("{}/terminate", topic(name)), None).map(drop)
    }

    /// The statistics of a topic, aggregated over its partitions.
    pub fn stats(&self, name: &str) -> Result<Value> {
        let kind = if self.partitions(name)? > 0 { "partitioned-stats" } else { "stats" };
        self.admin.get(&format!("{}/{kind}?getPreciseBacklog=true", topic(name)))
    }

    /// Gives a topic a schema, such as `{"type": "STRING", "schema": "", "properties": {}}`.
    pub fn upload_schema(&self, name: &str, schema: &Value) -> Result<()> {
        self.set(&format!("admin/v2/schemas/{}/schema", full_name(name)), schema)
    }

    /// Publishes payloads without a key, one entry each, and waits for their receipts.
    pub fn publish(&self, name: &str, payloads: &[&str]) -> Result<()> {
        let messages: Vec<_> = payloads.iter().map(|payload| json!({"payload": payload})).collect();
        let schema = json!({"name": "", "schema": "", "type": "STRING", "properties": {}}).to_string();
        let request = json!({"valueSchema": schema, "messages": messages});
        let response = self.admin.post(&format!("topics/persistent/{}", full_name(name)), Some(&request))?;
        let results = response["messagePublishResults"].as_array().ok_or_else(|| unexpected(&response))?;
        let accepted = results.iter().filter(|result| result["errorCode"] == 0).count();
        if accepted == payloads.len() { Ok(()) } else { Err(unexpected(&response)) }
    }

    /// Creates a namespace.
    pub fn create_namespace(&self, name: &str) -> Result<()> {
        self.admin.put(&namespace(name), None)
    }

    /// Deletes a namespace with all its topics.
    pub fn delete_namespace(&self, name: &str) -> Result<()> {
        self.admin.delete(&format!("{}?force=true", namespace(name)))
    }

    /// Grants `produce` or `consume` permissions on a namespace.
    pub fn grant(&self, name: &str, subject: &str, actions: &[&str]) -> Result<()> {
        self.set(&format!("{}/permissions/{}", namespace(name), escaped(subject)), &json!(actions))
    }

    /// Grants them on one topic.
    pub fn grant_topic(&self, name: &str, subject: &str, actions: &[&str]) -> Result<()> {
        self.set(&format!("{}/permissions/{}", topic(name), escaped(subject)), &json!(actions))
    }
}
