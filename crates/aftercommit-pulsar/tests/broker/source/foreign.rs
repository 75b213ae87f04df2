//! Messages from other clients that this client cannot decode.

use std::path::Path;
use std::process::Stdio;

use aftercommit_core::{Settled, Signal};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::support::{
    QUIET, SUBSCRIPTION, TIMEOUT, Topic, ack_all, numbers, take, take_until_idle, until, until_up,
    with_timeout,
};

const STEPS: &str = "../../integration-tests/foreign/pulsar_steps.py";

/// Publishes with the Python client.
async fn publish(topic: &Topic, numbers: std::ops::Range<usize>, compression: &str, batch: Option<usize>) {
    let message = |number: usize| json!({"body": STANDARD.encode(number.to_string()), "properties": {}});
    let messages: Vec<_> = numbers.map(message).collect();
    let step = json!({
        "do": "send", "topic": topic.name, "messages": messages, "compression": compression, "batch": batch,
    });
    let python = test_servers::python::with_clients().unwrap_or_else(|error| panic!("{error}"));
    let url = topic.server.url();
    let mut child = Command::new(python)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(STEPS))
        .arg(url.split('?').next().unwrap())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(Value::from(vec![step]).to_string().as_bytes()).await.unwrap();
    drop(input);
    assert!(with_timeout(child.wait()).await.unwrap().success(), "the foreign client failed");
}

/// The library's Snappy framing differs from that of other clients.
#[tokio::test]
async fn foreign_snappy_messages_stay_at_the_broker_and_block_nothing() {
    let topic = Topic::new("snappy", None).await;
    publish(&topic, 0..3, "LZ4", None).await;
    publish(&topic, 100..110, "SNAPPY", Some(10)).await;
    publish(&topic, 200..202, "SNAPPY", None).await;
    publish(&topic, 3..6, "ZSTD", Some(3)).await;
    let mut source = topic.source(50).await;
    let health = source.health();
    let read = take(&mut source, 6).await;
    assert_eq!(numbers(&read), (0..6).collect());
    let results = ack_all(read).await;
    assert!(results.iter().any(|result| matches!(result, Ok(Settled::Confirmed))), "{results:?}");
    // The unreadable batch, and two single messages.
    topic.until_entries(3).await;
    assert!(take_until_idle(&mut source, QUIET).await.is_empty());
    until_unreadable(&health, "failed to decode").await;
    topic.publish(6..8).await;
    assert_eq!(numbers(&take(&mut source, 2).await), (6..8).collect());
    // A reconnect does not make them readable.
    topic.operate(|operator, name| operator.unload(name)).await;
    let redelivered = take(&mut source, 2).await;
    assert!(!health.is_up());
    ack_all(redelivered).await;
    topic.until_entries(3).await;
    topic.operate(|operator, name| operator.skip(name, SUBSCRIPTION, 3)).await;
    until_up(&health).await;
}

#[tokio::test]
async fn health_is_down_until_a_compressed_chunked_message_is_gone() {
    let topic = Topic::new("chunks", None).await;
    let mut source = topic.source(50).await;
    let health = source.health();
    let script = "import random
for codec in pulsar.CompressionType.LZ4, pulsar.CompressionType.ZLib, pulsar.CompressionType.ZSTD:
    producer = client.create_producer(topic, chunking_enabled=True, compression_type=codec)
    producer.send(random.Random(1).randbytes(6_000_000))";
    topic.python(script).await;
    topic.publish(0..3).await;
    let behind = take(&mut source, 3).await;
    assert_eq!(numbers(&behind), (0..3).collect());
    ack_all(behind).await;
    topic.until_entries(6).await;
    until_unreadable(&health, "chunking with compression").await;
    topic.operate(|operator, name| operator.skip(name, SUBSCRIPTION, 6)).await;
    until_up(&health).await;
}

async fn until_unreadable(health: &Signal, cause: &str) {
    let has_cause = |reason: String| reason.contains(cause) && reason.contains("topics skip -s tester");
    until("health to report the cause", TIMEOUT, async || health.reason().is_some_and(has_cause)).await;
}
