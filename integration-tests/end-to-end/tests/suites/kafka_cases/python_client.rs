//! An independent client: Python's `confluent_kafka`.

use std::process::Command;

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
    let python = Command::new(test_servers::python::with_confluent_kafka()?);
    run_steps(python, "kafka_steps.py", &setup.server.bootstrap(), steps).await
}
