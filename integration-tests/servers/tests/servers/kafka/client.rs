//! Independent clients in Python.

use std::process::Command;

const PRELUDE: &str = "
import sys
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
settings = dict(pair.split('=', 1) for pair in sys.argv[1].split())
def check(error, message):
    if error: raise KafkaException(error)
def send(producer, topic, partition, messages):
    for key, value in messages:
        producer.produce(topic, partition=partition, key=key, value=value, on_delivery=check)
    assert producer.flush(60) == 0, 'some messages were not sent'
";

/// Runs the program with librdkafka `settings` (`NAME=VALUE`, separated by spaces) and returns its output or its error.
pub(crate) fn python(settings: &str, program: &str) -> Result<String, String> {
    let python = test_servers::python::with_clients().unwrap_or_else(|error| panic!("{error}"));
    let output =
        Command::new(python).args(["-c", &format!("{PRELUDE}{program}"), settings]).output().expect("python");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Sends messages without a key to partition 0.
pub(crate) fn send(bootstrap: &str, topic: &str, count: usize) {
    let program = format!("send(Producer(settings), '{topic}', 0, [(None, b'm')] * {count})");
    python(&format!("bootstrap.servers={bootstrap}"), &program).unwrap();
}

/// The offsets of the messages in partition 0, up to its end.
pub(crate) fn offsets(bootstrap: &str, topic: &str) -> Vec<i64> {
    let program = format!(
        "
consumer = Consumer({{**settings, 'group.id': 'reader', 'enable.auto.commit': False, 'enable.partition.eof': True}})
consumer.assign([TopicPartition('{topic}', 0, 0)])
while True:
    message = consumer.poll(60)
    assert message, 'the end of the partition was not reached in 60 s'
    if message.error(): break
    print(message.offset())
"
    );
    let text = python(&format!("bootstrap.servers={bootstrap}"), &program).unwrap();
    text.lines().map(|line| line.parse().unwrap()).collect()
}
