//! An independent client: Python's `pulsar-client`.

use std::path::Path;
use std::process::Stdio;

use aftercommit_core::BoxError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::place::Setup;

pub(crate) fn message(body: &[u8], properties: &Value) -> Value {
    json!({"body": STANDARD.encode(body), "properties": properties})
}

/// A message with an id.
pub(crate) fn named(id: &str) -> Value {
    message(id.as_bytes(), &json!({"messageId": id}))
}

/// One entry per message.
pub(crate) fn send(topic: &str, messages: &[Value]) -> Value {
    json!({"do": "send", "topic": topic, "messages": messages})
}

/// One entry per `size` messages.
pub(crate) fn send_batches(topic: &str, size: usize, compression: &str, messages: &[Value]) -> Value {
    json!({"do": "send", "topic": topic, "batch": size, "compression": compression, "messages": messages})
}

/// Splits messages that are too large for one entry into chunks.
pub(crate) fn send_chunks(topic: &str, messages: &[Value]) -> Value {
    json!({"do": "send", "topic": topic, "chunked": true, "messages": messages})
}

pub(crate) fn read(topic: &str) -> Value {
    json!({"do": "read", "topic": topic})
}

pub(crate) fn body(read: &Value) -> Vec<u8> {
    STANDARD.decode(read["body"].as_str().unwrap()).unwrap()
}

pub(crate) fn property<'a>(read: &'a Value, name: &str) -> Option<&'a str> {
    read["properties"][name].as_str()
}

/// Runs the steps and returns the messages of each read.
pub(crate) async fn run(setup: &Setup, steps: Vec<Value>) -> Result<Vec<Vec<Value>>, BoxError> {
    let python = xtask::python::with_pulsar_client().unwrap_or_else(|error| panic!("{error}"));
    let url = setup.server.url();
    let mut child = Command::from(python)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("foreign/pulsar_steps.py"))
        .arg(url.split('?').next().unwrap_or(&url))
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
