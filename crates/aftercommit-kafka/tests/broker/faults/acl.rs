//! Health follows ACLs that are revoked and restored, without any traffic.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_kafka::{Assignor, Config};
use test_servers::services::kafka::{Node, NodeOptions, Security, User};
use test_support::kafka::server::with_long_timeouts;
use tokio::task::spawn_blocking;

use crate::logs;
use crate::support::{ack, consume, declared, publish_to, take, until_down_with, until_up};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:admin
";

async fn acl(node: &Arc<Node>, arguments: String) {
    let node = Arc::clone(node);
    let run = move || {
        let arguments = format!("--bootstrap-server {} --force {arguments}", node.bootstrap());
        node.tool("org.apache.kafka.tools.AclCommand", &arguments.split(' ').collect::<Vec<_>>())
    };
    spawn_blocking(run).await.unwrap().unwrap();
}

/// A node that enforces ACLs, and the configuration of a user who may do everything.
async fn node() -> (Arc<Node>, Config) {
    let start = || {
        let users = &[User { name: "app", password: "app" }];
        Node::start(NodeOptions {
            extra_config: AUTHORIZER,
            secured: &[Security::Sasl],
            users,
            ..NodeOptions::default()
        })
    };
    let node = Arc::new(spawn_blocking(start).await.unwrap().unwrap());
    acl(&node, "--add --allow-principal User:app --operation All --topic * --group *".to_owned()).await;
    let config = Config::new(&format!(
        "kafka://app:app@{}?security.protocol=sasl_plaintext",
        node.secured(Security::Sasl).unwrap()
    ))
    .unwrap();
    let config = with_long_timeouts(config).with_metadata_refresh(Duration::from_secs(1)).unwrap();
    let config = config.with_session_timeout(Duration::from_secs(6)).unwrap().with_partitions(1).unwrap();
    (node, config)
}

#[tokio::test]
async fn health_reports_a_revoked_acl_and_recovers_on_an_idle_topic() {
    let (node, config) = node().await;
    let (broker, subscription) = declared(config, "acl").await;
    let mut source = broker.source(&subscription).await.unwrap();
    let (health, topic) = (source.health(), &subscription.source);
    until_up(&health).await;
    for (denied, reason) in [
        (format!("Read --topic {topic}"), "Topic authorization failed"),
        (format!("All --topic {topic}.tester.retry"), "Topic authorization failed"),
        (format!("All --topic {topic}"), "Topic authorization failed"),
        (format!("Read --group {topic}.tester"), "Group authorization failed"),
    ] {
        eprintln!("denying {denied}");
        acl(&node, format!("--add --deny-principal User:app --operation {denied}")).await;
        until_down_with(&health, reason).await;
        acl(&node, format!("--remove --deny-principal User:app --operation {denied}")).await;
        until_up(&health).await;
    }
    publish_to(&*broker, topic, 0, &["allowed"]).await;
    consume(&mut source, "allowed").await;
    source.close().await.unwrap();
    spawn_blocking(move || drop(node)).await.unwrap();
}

#[tokio::test]
async fn tier_access_can_be_revoked_with_failures_in_the_database() {
    logs::capture();
    let (node, config) = node().await;
    let (broker, old) = declared(config.with_assignor(Assignor::Range), "revoked").await;
    let new = old.failures_in_database();
    let topic = &new.source;
    let mut source = broker.source(&new).await.unwrap();
    until_up(&source.health()).await;
    let mut other = broker.source(&new).await.unwrap();
    until_up(&other.health()).await;
    let tiers = format!("--topic {topic}.tester --resource-pattern-type prefixed");
    acl(&node, format!("--add --deny-principal User:app --operation All {tiers}")).await;
    logs::wait_for(&[topic, "partition cannot be read"]).await;

    publish_to(&*broker, topic, 0, &["before the rebalance"]).await;
    let (mut first, is_owner) = tokio::select! {
        first = take(&mut source, 1) => (first, true),
        first = take(&mut other, 1) => (first, false),
    };
    let (owner, mut successor) = if is_owner { (source, other) } else { (other, source) };
    ack(first.remove(0)).await.unwrap();
    until_up(&owner.health()).await;
    owner.close().await.unwrap();

    // The successor started with the tiers, and is now denied their offsets. It replaces its client within `recv`.
    let health = successor.health();
    tokio::select! {
        unexpected = successor.recv(1) => panic!("{unexpected:?}"),
        () = async {
            logs::wait_for(&[topic, "rejoining without"]).await;
            until_up(&health).await;
        } => {}
    }
    publish_to(&*broker, topic, 0, &["after the rebalance"]).await;
    consume(&mut successor, "after the rebalance").await;
    until_up(&health).await;
    let findings = broker.diagnose(&new).await.unwrap();
    let places = Vec::from_iter(findings.iter().map(|it| &*it.place));
    assert_eq!(places, ["the brokers", &format!("topic {topic}.tester.retry")]);
    successor.close().await.unwrap();
    spawn_blocking(move || drop(node)).await.unwrap();
}
