//! An independent client: Python's `confluent_kafka`.

use std::path::Path;
use std::process::Stdio;

use aftercommit_core::BoxError;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::place::Setup;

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
    let python = xtask::python::with_confluent_kafka().unwrap_or_else(|error| panic!("{error}"));
    let mut child = Command::new(python)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("foreign/kafka_steps.py"))
        .arg(setup.server.bootstrap())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut input = child.stdin.take().expect("a pipe");
    input.write_all(Value::from(steps).to_string().as_bytes()).await?;
    drop(input);
    let ended = child.wait_with_output().await?;
    assert!(ended.status.success(), "the foreign client: {}", ended.status);
    let lines = String::from_utf8(ended.stdout)?;
    Ok(lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}
