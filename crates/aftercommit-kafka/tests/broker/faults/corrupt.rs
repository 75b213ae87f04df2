//! A record damaged on the broker's disk.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use aftercommit_kafka::Assignor;
use futures_util::FutureExt as _;
use test_servers::services::kafka::{Node, NodeOptions};
use tokio::task::spawn_blocking;

use crate::support::{
    TIMEOUT, config_at, consume, declared, publish_to, unique, until, until_down_with, until_up,
};

fn overwrite(log: &Path, old: &str, new: &str) {
    let at = fs::read(log).unwrap().windows(old.len()).position(|bytes| bytes == old.as_bytes()).unwrap();
    OpenOptions::new().write(true).open(log).unwrap().write_all_at(new.as_bytes(), at as u64).unwrap();
}

#[tokio::test]
async fn corrupt_record_stops_its_partition_until_it_is_intact_again() {
    let data = Path::new(env!("CARGO_TARGET_TMPDIR")).join(unique("corrupt"));
    let settings = format!("log.dirs={}\n", data.display());
    let start = move || Node::start(NodeOptions { extra_config: &settings, ..NodeOptions::default() });
    let node = spawn_blocking(start).await.unwrap().unwrap();
    let config = config_at(&node.bootstrap()).with_assignor(Assignor::Range).with_partitions(2).unwrap();
    let (broker, subscription) = declared(config, "crc").await;
    let topic = &subscription.source;
    publish_to(&*broker, topic, 0, &["before", "amount=100", "after"]).await;
    let log = data.join(format!("{topic}-0/00000000000000000000.log"));
    overwrite(&log, "amount=100", "amount=900");

    let mut source = broker.source(&subscription).await.unwrap();
    consume(&mut source, "before").await;
    let stopped = format!("partition 0 of {topic} cannot be read: the record batch at offset 1 is corrupt");
    until_down_with(&source.health(), &stopped).await;
    publish_to(&*broker, topic, 1, &["other partition"]).await;
    consume(&mut source, "other partition").await;
    assert!(source.recv(1).now_or_never().is_none(), "no later record should be delivered");
    source.close().await.unwrap();

    // No later offset was committed either.
    let mut source = broker.source(&subscription).await.unwrap();
    until_down_with(&source.health(), &stopped).await;
    // An eager rebalance revokes the stopped partition and returns it.
    let second = broker.source(&subscription).await.unwrap();
    let has_joined = async || second.health().reason().as_deref() != Some("joining the group");
    until("a second member has joined", TIMEOUT, has_joined).await;
    second.close().await.unwrap();
    until_down_with(&source.health(), &stopped).await;
    overwrite(&log, "amount=900", "amount=100");
    consume(&mut source, "amount=100").await;
    consume(&mut source, "after").await;
    until_up(&source.health()).await;
    source.close().await.unwrap();
    spawn_blocking(move || drop(node)).await.unwrap();
    fs::remove_dir_all(data).unwrap();
}
