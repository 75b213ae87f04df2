use test_servers::services::kafka::{Ends, Node, NodeOptions, Operator};
use test_servers::until::until;

use super::client::{offsets, python, send};
use super::start_operator;

/// One test covers all operations, because a node takes seconds to start.
#[test]
fn operator_manages_topics_groups_and_offsets() {
    let node = Node::start(NodeOptions::default()).unwrap();
    let operator = start_operator(&node);
    topics(&node, &operator);
    transactions(&node, &operator);
    groups(&node, &operator);
    retention(&node, &operator);
    compaction(&node, &operator);
}

fn topics(node: &Node, operator: &Operator) {
    let text = operator.ends("none").unwrap_err().to_string();
    assert!(text.contains("UnknownTopicOrPartition"), "{text}");
    operator.create_topic("topic", 2, &[("max.message.bytes", "1000")]).unwrap();
    operator.create_topic("topic", 2, &[]).unwrap_err();
    operator.create_topic("odd", 1, &[("no.such.setting", "1")]).unwrap_err();
    assert_eq!(operator.ends("topic").unwrap().len(), 2);
    operator.add_partitions("topic", 5).unwrap();
    assert_eq!(operator.ends("topic").unwrap().len(), 5);

    let oversized = "send(Producer(settings), 'topic', 0, [(b'k', bytes(2000))])";
    let servers = format!("bootstrap.servers={}", node.bootstrap());
    let text = python(&servers, oversized).expect_err("an oversized message should be rejected");
    assert!(text.contains("MSG_SIZE_TOO_LARGE"), "{text}");
    operator.configure_topic("topic", &[("max.message.bytes", "3000")]).unwrap();
    python(&servers, oversized).unwrap();

    send(&node.bootstrap(), "topic", 9);
    assert_eq!(operator.ends("topic").unwrap()[&0], Ends { first: 0, stable: 10, end: 10 });
    operator.delete_records("topic", 0, 4).unwrap();
    assert_eq!(operator.ends("topic").unwrap()[&0], Ends { first: 4, stable: 10, end: 10 });
    operator.delete_topic("topic").unwrap();
    operator.ends("topic").unwrap_err();
    operator.create_topic("topic", 1, &[]).unwrap();
    assert_eq!(operator.ends("topic").unwrap()[&0], Ends { first: 0, stable: 0, end: 0 });
}

/// An open transaction holds back the last stable offset. Its commit or abort marker takes an offset too.
fn transactions(node: &Node, operator: &Operator) {
    operator.create_topic("transactions", 1, &[]).unwrap();
    let settings = format!("bootstrap.servers={} transactional.id=t", node.bootstrap());
    let begin = "
producer = Producer(settings)
producer.init_transactions(60)
producer.begin_transaction()
send(producer, 'transactions', 0, [(b'k', b'v')] * 3)
";
    python(&settings, &format!("{begin}producer.abort_transaction(60)")).unwrap();
    // The abort returns before its marker is written.
    let aborted = Ends { first: 0, stable: 4, end: 4 };
    until("the abort marker", || operator.ends("transactions").unwrap()[&0] == aborted);
    // A transaction left open by a crash.
    python(&settings, &format!("{begin}import os; os._exit(0)")).unwrap();
    assert_eq!(operator.ends("transactions").unwrap()[&0], Ends { first: 0, stable: 4, end: 7 });
}

fn groups(node: &Node, operator: &Operator) {
    operator.create_topic("groups", 2, &[]).unwrap();
    assert!(operator.committed("group", "groups").unwrap().is_empty());
    assert_eq!(operator.group("group").unwrap(), None);
    send(&node.bootstrap(), "groups", 5);
    operator.commit("group", "groups", 0, 2).unwrap();
    assert_eq!(operator.group("group").unwrap().unwrap().state, "Empty");
    let lag = operator.lag("group", "groups").unwrap();
    assert_eq!((lag[&0].committed, lag[&0].offsets()), (Some(2), 3));
    assert_eq!((lag[&1].committed, lag[&1].offsets()), (None, 0));
    let settings = format!(
        "bootstrap.servers={} group.id=group client.id=reader group.instance.id=one",
        node.bootstrap()
    );
    // A static member stays in the group until its session expires.
    let member = "
consumer = Consumer({**settings, 'enable.auto.commit': False})
consumer.subscribe(['groups'])
message = consumer.poll(60)
assert message and not message.error(), 'no message'
print(message.offset())
consumer.commit(message=message, asynchronous=False)
import os; sys.stdout.flush(); os._exit(0)
";
    assert_eq!(python(&settings, member).unwrap(), "2");
    assert_eq!(operator.committed("group", "groups").unwrap()[&0], 3);
    let group = operator.group("group").unwrap().unwrap();
    assert_eq!(group.state, "Stable");
    let mut members = group.members;
    members[0].partitions.sort();
    assert_eq!((members[0].client.as_str(), members[0].instance.as_deref()), ("reader", Some("one")));
    assert_eq!(members[0].partitions, [("groups".to_owned(), 0), ("groups".to_owned(), 1)]);
    operator.delete_group("group").expect_err("the group still has a member");
}

/// Retention deletes expired records within seconds.
fn retention(node: &Node, operator: &Operator) {
    operator.create_topic("retention", 1, &[]).unwrap();
    send(&node.bootstrap(), "retention", 5);
    operator.configure_topic("retention", &[("retention.ms", "1")]).unwrap();
    until("old messages to be dropped", || operator.ends("retention").unwrap()[&0].first == 5);
}

/// All but the active segment are compacted within seconds.
fn compaction(node: &Node, operator: &Operator) {
    let eager = [("cleanup.policy", "compact"), ("segment.ms", "100"), ("min.cleanable.dirty.ratio", "0.01")];
    operator.create_topic("compacted", 1, &eager).unwrap();
    let settings = format!("bootstrap.servers={}", node.bootstrap());
    python(&settings, "send(Producer(settings), 'compacted', 0, [(b'same', b'v')] * 20)").unwrap();
    // A segment rolls when a message arrives after its maximum age.
    until("compaction to leave gaps", || {
        python(&settings, "send(Producer(settings), 'compacted', 0, [(b'other', b'v')])").unwrap();
        let offsets = offsets(&node.bootstrap(), "compacted");
        offsets.contains(&19) && !offsets.contains(&0)
    });
}
