use serde_json::{Value, json};
use test_servers::services::pulsar::{Backlog, Node, NodeOptions, Operator, Start};
use test_servers::until::until;

use super::client::Client;

/// One test covers all operations, because a node takes seconds to start.
#[test]
fn operator_manages_topics_subscriptions_and_policies() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = node.operator();
    topics(&operator);
    subscriptions(&operator);
    consumers(&node, &operator);
    policies(&operator);
    namespaces(&operator);
}

fn topics(operator: &Operator) {
    operator.stats("none").unwrap_err();
    assert_eq!(
        operator.topics("public/default").unwrap(),
        Vec::<String>::new(),
        "a new node should have no topics"
    );
    operator.create_topic("plain", None).unwrap();
    let text = operator.create_topic("plain", None).unwrap_err().to_string();
    assert!(text.contains("409"), "{text}");
    operator.create_topic("parts", Some(2)).unwrap();
    assert_eq!((operator.partitions("plain").unwrap(), operator.partitions("parts").unwrap()), (0, 2));
    operator.add_partitions("parts", 3).unwrap();
    assert_eq!(operator.partitions("persistent://public/default/parts").unwrap(), 3);
    operator.unload("plain").unwrap();
    operator.unload("parts").unwrap();
    let mut topics = operator.topics("public/default").unwrap();
    topics.sort();
    let name = |topic: &str| format!("persistent://public/default/{topic}");
    let all = ["parts-partition-0", "parts-partition-1", "parts-partition-2", "plain"].map(name);
    assert_eq!(topics, all);
    operator.publish("none", &["m"]).expect_err("the topic does not exist");
    operator.terminate("plain").unwrap();
    operator.publish("plain", &["m"]).expect_err("the topic is terminated");
    operator.delete_topic("plain").unwrap();
    operator.delete_topic("parts").unwrap();
    operator.delete_topic("plain").unwrap_err();
    assert_eq!(operator.topics("public/default").unwrap(), Vec::<String>::new());
}

fn subscriptions(operator: &Operator) {
    operator.create_topic("work", Some(2)).unwrap();
    operator.backlog("work", "early").unwrap_err();
    operator.create_subscription("work", "early", Start::Earliest).unwrap();
    operator.publish("work", &["a", "b", "c", "d", "e"]).unwrap();
    operator.create_subscription("work", "late", Start::Latest).unwrap();
    operator.create_subscription("work", "second", Start::Earliest).unwrap();
    operator.create_subscription("none", "early", Start::Earliest).unwrap_err();
    let entries = |topic: &str, subscription: &str| operator.backlog(topic, subscription).unwrap().entries;
    assert_eq!(["early", "late", "second"].map(|s| entries("work", s)), [5, 0, 5]);
    let mut seen = Vec::new();
    for topic in ["work-partition-0", "work-partition-1"] {
        let count = entries(topic, "early");
        for position in 1..=count {
            let message = operator.peek(topic, "early", position).unwrap().unwrap();
            assert!(message.id.contains(':') && message.key.is_none(), "{message:?}");
            seen.push(String::from_utf8(message.payload).unwrap());
        }
        assert_eq!(operator.peek(topic, "early", count + 1).unwrap(), None);
    }
    seen.sort();
    assert_eq!(seen, ["a", "b", "c", "d", "e"]);
    let largest = ["work-partition-0", "work-partition-1"].into_iter().max_by_key(|t| entries(t, "early"));
    operator.skip(largest.unwrap(), "early", 2).unwrap();
    assert_eq!(["early", "second"].map(|s| entries("work", s)), [3, 5]);
    operator.delete_subscription("work", "second").unwrap();
    let mut remaining = operator.subscriptions("work").unwrap();
    remaining.sort();
    assert_eq!(remaining, ["early", "late"]);
}

fn consumers(node: &Node, operator: &Operator) {
    operator.create_topic("consumed", None).unwrap();
    operator.create_subscription("consumed", "s", Start::Earliest).unwrap();
    operator.publish("consumed", &["m"; 5]).unwrap();
    assert!(operator.consumers("consumed", "s").unwrap().is_empty());
    let mut client = Client::connect(node.port());
    client.subscribe("consumed", "s", "consumer", 3);
    let id = client.message();
    client.ack("consumed", &id);
    let expected = Backlog { entries: 4, unacked: 2 };
    until("one of three to be acknowledged", || operator.backlog("consumed", "s").unwrap() == expected);
    let consumers = operator.consumers("consumed", "s").unwrap();
    let [consumer] = &consumers[..] else { panic!("{consumers:?}") };
    assert_eq!((consumer.name.as_str(), consumer.unacked), ("consumer", 2));
    assert!(consumer.address.starts_with("127.0.0.1:") && !consumer.connected_since.is_empty());
    drop(client);
    until("the consumer to disconnect", || operator.consumers("consumed", "s").unwrap().is_empty());
    assert_eq!(operator.backlog("consumed", "s").unwrap(), Backlog { entries: 4, unacked: 0 });
}

fn policies(operator: &Operator) {
    let set = |policy: &str, value: Value| operator.set_on_topic("consumed", policy, &value).unwrap();
    set("messageTTL", json!(600));
    set("maxUnackedMessagesOnConsumer", json!(7));
    set("retention", json!({"retentionTimeInMinutes": 5, "retentionSizeInMB": 1}));
    set("backlogQuota", json!({"limitSize": 1_000_000, "policy": "consumer_backlog_eviction"}));
    assert_eq!(operator.of_topic("consumed", "messageTTL").unwrap(), json!(600));
    operator.remove_from_topic("consumed", "messageTTL").unwrap();
    assert_eq!(operator.of_topic("consumed", "messageTTL").unwrap(), Value::Null);
    operator.set_on_topic("consumed", "noSuchPolicy", &json!(1)).unwrap_err();

    operator.create_namespace("public/other").unwrap();
    operator.create_namespace("public/other").unwrap_err();
    let set = |policy: &str, value: Value| operator.set_on_namespace("public/other", policy, &value).unwrap();
    set("messageTTL", json!(60));
    set("schemaValidationEnforced", json!(true));
    assert_eq!(operator.of_namespace("public/other", "messageTTL").unwrap(), json!(60));
    assert_eq!(operator.of_namespace("public/other", "schemaValidationEnforced").unwrap(), json!(true));
}

fn namespaces(operator: &Operator) {
    operator.create_topic("public/other/typed", None).unwrap();
    let schema = json!({"type": "STRING", "schema": "", "properties": {}});
    operator.upload_schema("public/other/typed", &schema).unwrap();
    let stored = operator.get("admin/v2/schemas/public/other/typed/schema").unwrap();
    assert_eq!(stored["type"], "STRING");
    operator.delete_namespace("public/other").unwrap();
    operator.topics("public/other").unwrap_err();
}
