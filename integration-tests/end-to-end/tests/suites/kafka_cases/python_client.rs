//! An independent client: Python's `confluent_kafka`.

use aftercommit_core::BoxError;
use aftercommit_end_to_end::foreign::run_steps;
use serde_json::{Value, json};

use super::fixture::Setup;

pub(crate) fn record(partition: i32, key: Option<&str>, value: Option<&str>, headers: &Value) -> Value {
    json!({"partition": partition, "key": key, "value": value, "headers": headers})
}

/// A record with an id.
pub(crate) fn named(id: &str, partition: i32, key: Option<&str>, value: Option<&str>) -> Value {
    record(partition, key, value, &json!([["messageId", id]]))
}

pub(crate) fn send(topic: &str, records: &[Value]) -> Value {
    json!({"do": "send", "topic": topic, "records": records})
}

pub(crate) fn transaction(topic: &str, end: &str, records: &[Value]) -> Value {
    json!({"do": "transaction", "topic": topic, "end": end, "records": records})
}

pub(crate) fn read(topic: &str) -> Value {
    json!({"do": "read", "topic": topic})
}

/// Runs the steps and returns the records of each read.
pub(crate) async fn run(setup: &Setup, steps: Vec<Value>) -> Result<Vec<Vec<Value>>, BoxError> {
    run_steps("kafka_steps.py", &setup.server.bootstrap(), steps).await
}

/// Returns every record of `topic`.
pub(crate) async fn read_all(setup: &Setup, topic: &str) -> Result<Vec<Value>, BoxError> {
    Ok(run(setup, vec![read(topic)]).await?.remove(0))
}

/// Sends these records to the setup's topic.
pub(crate) async fn produce(setup: &Setup, records: &[Value]) -> Result<(), BoxError> {
    run(setup, vec![send(&setup.topic, records)]).await.map(drop)
}
