//! An independent client: Python's `pulsar-client`.

use aftercommit_core::BoxError;
use aftercommit_end_to_end::foreign::run_steps;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::fixture::Setup;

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

/// Returns every message of `topic`.
pub(crate) async fn read_all(setup: &Setup, topic: &str) -> Result<Vec<Value>, BoxError> {
    Ok(run(setup, vec![json!({"do": "read", "topic": topic})]).await?.remove(0))
}

pub(crate) fn body(read: &Value) -> Vec<u8> {
    STANDARD.decode(read["body"].as_str().unwrap()).unwrap()
}

pub(crate) fn property<'a>(read: &'a Value, name: &str) -> Option<&'a str> {
    read["properties"][name].as_str()
}

/// Runs the steps and returns the messages of each read.
pub(crate) async fn run(setup: &Setup, steps: Vec<Value>) -> Result<Vec<Vec<Value>>, BoxError> {
    let url = setup.server.url();
    run_steps("pulsar_steps.py", url.split('?').next().unwrap_or(&url), steps).await
}
