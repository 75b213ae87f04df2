//! `doctor` names the broker settings that are known to lose or block messages.

use std::time::Duration;

use aftercommit::{RetryPolicy, Subscription};
use serde_json::json;
use test_servers::services::{kafka, pulsar, rabbitmq, rocketmq};

use super::{assert_named, findings};
use crate::run::Home;

fn unique() -> String {
    format!("doctor-{}", uuid::Uuid::new_v4().simple())
}

fn declare(url: &str, source: &str) {
    let subscription = Subscription::new("c", source).unwrap().with_retry(RetryPolicy::new([]).unwrap());
    crate::service::declare(url, &subscription.failures_at_broker());
}

fn check(url: &str, source: &str, code: i32) -> Vec<String> {
    let consumer = ["--consumer", "c", "--source", source, "--failures", "broker", "--no-retries"];
    findings(&[&["--broker", url], &consumer[..]].concat(), code)
}

#[test]
fn rabbitmq_delivery_limits_and_overflow_are_reported() {
    let (operator, queue, plain) = (rabbitmq::operator().unwrap(), unique(), rabbitmq::url().unwrap());
    let management =
        rabbitmq::management_url().unwrap().replace(':', "%3A").replace('/', "%2F").replace('@', "%40");
    let (url, dead) = (format!("{plain}?management={management}"), format!("{queue}.c.dead"));
    let arguments = json!({"x-queue-type": "quorum", "x-max-length": 10, "x-overflow": "reject-publish-dlx", "x-delivery-limit": 20});
    operator.create_queue(&queue, &arguments).unwrap();
    declare(&plain, &queue);
    operator.set_policy(&dead, &json!({"delivery-limit": 5})).unwrap();
    operator.await_policy(&dead, "delivery-limit").unwrap();

    let found = check(&url, &queue, 1);
    assert_named(&found, "error", &[&queue, "dropped after 20 deliveries", "x-delivery-limit"]);
    assert_named(&found, "error", &[&queue, "reject-publish-dlx"]);
    assert_named(&found, "error", &[&dead, "dropped after 5 deliveries", "policy"]);
    let found = check(&plain, &queue, 1);
    assert_named(&found, "error", &[&queue, "reject-publish-dlx", "max-length"]);
    assert_named(&found, "unchecked", &[&queue, "cannot be seen over AMQP", "management"]);
    operator.delete_policy(&dead).unwrap();
    [queue, dead].iter().for_each(|queue| operator.delete_queue(queue).unwrap());
}

#[test]
fn kafka_replication_retention_size_start_and_checksums_are_checked() {
    let cluster = kafka::Cluster::start().unwrap();
    let (url, operator) = (
        format!("kafka://{}", cluster.bootstrap()),
        kafka::Operator::at(&cluster.nodes()[0].bootstrap(), Duration::from_secs(60)).unwrap(),
    );
    let create = |topic: &str, replicas: &str| {
        let line = format!(
            "--bootstrap-server {} --create --topic {topic} --replication-factor {replicas}",
            cluster.bootstrap()
        );
        let arguments: Vec<_> = line.split(' ').collect();
        cluster.nodes()[0].tool("org.apache.kafka.tools.TopicCommand", &arguments).unwrap();
    };
    create("orders", "3");
    operator
        .configure_topic(
            "orders",
            &[("retention.ms", "3600000"), ("max.message.bytes", "8000000"), ("min.insync.replicas", "1")],
        )
        .unwrap();
    create("orders.c.dead", "1");

    let found = check(&format!("{url}?start=latest"), "orders", 1);
    assert_named(&found, "risk", &["orders.c.dead", "replica"]);
    assert_named(&found, "risk", &["topic orders:", "min.insync.replicas is 1"]);
    assert_named(&found, "error", &["topic orders:", "kept for 1 h only"]);
    assert_named(&found, "risk", &["orders.c.dead", "dead letters are deleted after"]);
    assert_named(&found, "risk", &["start=latest"]);
    assert_named(&found, "warning", &["orders.c.dead", "max.message.bytes"]);
    assert!(operator.group("orders.c").unwrap().is_none());
    let refused = Home::new().run(&["doctor", "--broker", &format!("{url}?check.crcs=false")]).expect(2);
    assert!(refused.err.contains("check.crcs cannot be changed, because corrupt records would be applied"));
}

#[test]
fn pulsar_expiry_and_batch_acknowledgements_are_reported() {
    let (url, topic, operator) = (pulsar::url().unwrap(), unique(), pulsar::operator().unwrap());
    declare(&url, &topic);
    assert_named(&check(&url, &topic, 0), "unchecked", &["batch index acknowledgements"]);
    operator.set_on_topic(&topic, "messageTTL", &json!(60)).unwrap();
    assert_named(&check(&url, &topic, 1), "error", &[&topic, "messageTTL"]);
    ["", ".c.dead", ".c.retry"]
        .iter()
        .for_each(|suffix| operator.delete_topic(&format!("{topic}{suffix}")).unwrap());
}

#[test]
fn rocketmq_check_reports_missing_topics_and_creates_no_group() {
    let (url, topic, operator) = (rocketmq::url().unwrap(), unique(), rocketmq::operator().unwrap());
    operator.mqadmin(&format!("updateTopic -c DefaultCluster -t {topic} -a +message.type=NORMAL")).unwrap();
    let found = check(&url, &topic, 1);
    assert_named(&found, "error", &["--c--dead", "does not exist"]);
    assert_named(&found, "risk", &["fileReservedTime"]);
    let created: Vec<_> =
        operator.names().unwrap().into_iter().filter(|name| name.contains(&topic)).collect();
    assert_eq!(created, [&*topic]);
    operator.delete_topic(&topic).unwrap();
}

#[test]
fn rocketmq_check_creates_no_group_when_only_the_topics_exist() {
    // A proxy in its own process asks the broker for a group's settings, which creates the group.
    let options =
        rocketmq::NodeOptions { proxy_config: json!({"proxyMode": "cluster"}), ..Default::default() };
    let node = rocketmq::Node::start(options).unwrap();
    let (url, topic, operator) = (node.url(), unique(), node.operator());
    let topics = [("", "NORMAL"), ("--c--dead", "NORMAL"), ("--c--retry", "DELAY")].map(|(suffix, kind)| {
        let name = format!("{topic}{suffix}");
        operator
            .mqadmin(&format!("updateTopic -c DefaultCluster -t {name} -a +message.type={kind}"))
            .unwrap();
        name
    });
    let proxy_only = url.split_once('?').unwrap().0;
    let found = [check(&url, &topic, 1), check(proxy_only, &topic, 0)];
    let mut created = operator.names().unwrap();
    created.retain(|name| name.contains(&topic));
    created.sort();
    assert_eq!(created, topics);
    for found in found {
        assert_named(&found, "unchecked", &[&format!("consumer group {topic}--c:"), "retryMaxTimes"]);
    }
}
