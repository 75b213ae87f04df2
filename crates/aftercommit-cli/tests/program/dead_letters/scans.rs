//! On every broker, the commands keep the order of each key and do not report a partial scan as complete.

use aftercommit::{FailureClass, Message};

use super::{Fixture, id};

/// Groups ids by their key, which is their first character.
fn by_key(ids: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut ids: Vec<_> = ids.into_iter().collect();
    ids.sort_by_key(|id| id.as_bytes()[0]);
    ids
}

fn commands_keep_the_order(fixture: &Fixture) {
    let mut ids: Vec<_> = (0..20).flat_map(|number| ["a", "b"].map(|key| format!("{key}{number}"))).collect();
    for id in &ids {
        fixture.dead_letter(
            &Message::new("{}").with_id(id.clone()).with_key(id[..1].to_owned()),
            FailureClass::Poison,
        );
    }
    fixture.dlq("replay --all --force-overtaken --dry-run").expect(0);
    fixture.dlq("list --limit 3").expect(0);
    let partial = fixture.dlq("show --id c0 --max-skipped 5").expect(1).all();
    assert!(!partial.contains("not found") && partial.contains("--max-skipped"), "{partial}");
    let limited = fixture.dlq("discard --id b9 --limit 1").expect(0);
    assert_eq!(limited.out.trim(), "discarded 1");
    ids.retain(|id| id != "b9");

    let replay = || fixture.dlq("replay --all --force-overtaken --json").expect(0).json();
    let results =
        std::thread::scope(|scope| [scope.spawn(replay), scope.spawn(replay)].map(|it| it.join().unwrap()));
    assert_eq!(results[0].number("replayed") + results[1].number("replayed"), 39);
    assert!(results.iter().all(|result| result.at("/complete") == true && result.number("left") == 0));
    let received = fixture.received(&fixture.billing, |messages| messages.len() >= ids.len());
    let received = received.iter().map(|message| String::from_utf8_lossy(id(message)).into_owned());
    assert_eq!(by_key(received), by_key(ids));
}

#[test]
fn commands_keep_the_order_on_sqlqueue() {
    commands_keep_the_order(&Fixture::on_sqlqueue());
}

/// Dead letters are republished if the delivery limit is unknown, and requeued otherwise.
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn commands_keep_the_order_on_rabbitmq() {
    let servers = crate::servers::Servers::new();
    for query in ["", "?assume_no_delivery_limit=true"] {
        let url = format!("{}{query}", servers.broker().split('?').next().unwrap());
        commands_keep_the_order(&Fixture::new(&url));
    }
}

#[cfg(feature = "kafka")]
#[test]
fn commands_keep_the_order_on_kafka() {
    commands_keep_the_order(&Fixture::new(&test_servers::services::kafka::url().unwrap()));
}

#[cfg(feature = "pulsar")]
#[test]
fn commands_keep_the_order_on_pulsar() {
    commands_keep_the_order(&Fixture::new(&test_servers::services::pulsar::url().unwrap()));
}

#[cfg(feature = "rocketmq")]
#[test]
fn commands_keep_the_order_on_rocketmq() {
    commands_keep_the_order(&Fixture::new(&test_servers::services::rocketmq::url().unwrap()));
}

/// The broker first deletes files one minute after its start.
#[cfg(feature = "rocketmq")]
#[test]
fn expired_dead_letters_are_reported_on_rocketmq() {
    use test_servers::services::rocketmq::{Node, NodeOptions};

    let hours: Vec<_> = (0..24).map(|hour| hour.to_string()).collect();
    let broker_config = &format!(
        "fileReservedTime=0\ndeleteWhen={}\ncleanResourceInterval=500\nmappedFileSizeCommitLog=1048576",
        hours.join(";")
    );
    let node = Node::start(NodeOptions { broker_config, ..NodeOptions::default() }).unwrap();
    let fixture = Fixture::new(&node.url());
    // One message fills most of a file, and the last file is kept.
    for id in ["1", "2", "3"] {
        fixture.dead_letter(&Message::new(vec![b'x'; 600_000]).with_id(id), FailureClass::Poison);
    }
    let expected = "deleted 2 messages before they were read";
    let has_expired = || {
        let findings = fixture.runtime.block_on(fixture.broker.diagnose(&fixture.billing)).unwrap();
        findings.iter().any(|it| it.what.contains(expected))
    };
    assert!(crate::service::eventually_within(240, has_expired), "no dead letter has expired");
    let listed = fixture.dlq("list").expect(0).all();
    assert!(listed.contains(expected) && listed.contains("1 dead letter;"), "{listed}");
}
