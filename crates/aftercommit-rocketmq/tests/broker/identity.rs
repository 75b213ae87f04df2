//! The ids of the classic clients' messages, and copies of those messages.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use aftercommit_core::Message;
use aftercommit_core::driver::envelope;
use test_servers::services::rocketmq::NodeOptions;
use test_support::rocketmq::classic::{Record, send_batch};

use crate::support::{body, consume, declared, node, publish, send, shared_url, take_one};

#[tokio::test(flavor = "multi_thread")]
async fn batch_members_keep_their_distinct_ids_when_redelivered() {
    let url = shared_url("");
    let (broker, subscription) = declared(&url).await;
    let members: [Record<'_>; 5] =
        [("x", &[]), ("y", &[]), ("x", &[("TAGS", "a")]), ("x", &[("KEYS", "a")]), ("x", &[("line", "a")])];
    for has_ids in [true, false] {
        send_batch(&url, &subscription.source, 0, has_ids, &members).await;
    }
    let mut rounds = [BTreeSet::new(), BTreeSet::new(), BTreeSet::new()];
    for ids in &mut rounds {
        let mut source = broker.source(&subscription).await.unwrap();
        for _ in 0..10 {
            let Message { id, origin, .. } = Message::clone(&take_one(&mut source).await.message);
            assert_eq!(id, origin.position.map(Into::into));
            assert!(ids.insert(id.unwrap()), "{ids:?}");
        }
        source.close().await.unwrap();
    }
    assert!(rounds.iter().all(|ids| *ids == rounds[0]), "{rounds:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn identical_members_of_a_batch_have_different_ids() {
    for (url, has_ids) in
        ["", "fifo=true"].into_iter().flat_map(|it| [(shared_url(it), true), (shared_url(it), false)])
    {
        let (broker, subscription) = declared(&url).await;
        send_batch(&url, &subscription.source, 0, has_ids, &[("x", &[][..]); 40]).await;
        let (mut source, mut ids) = (broker.source(&subscription).await.unwrap(), BTreeSet::new());
        for _ in 0..40 {
            assert!(ids.insert(consume(&mut source).await.id.clone().unwrap()), "{url}: {ids:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_preserve_keys_and_properties_that_the_proxy_refuses() {
    let url = shared_url("id=key");
    let (broker, subscription) = declared(&url).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let mut dead_letters = broker.dead_letters(&subscription).await.unwrap();
    let names: Vec<_> = (0..200).map(|number| format!("{number:0100}")).collect();
    let (long, many) = (names.join(" "), names.iter().map(|name| (&name[95..], "x")).collect::<Vec<_>>());
    for properties in [&[("KEYS", "a\tb c")][..], &[("KEYS", &*long)], &[("note", &*long)], &many] {
        send_batch(&url, &subscription.source, 0, true, &[("x", properties)]).await;
        let original = consume(&mut source).await;
        let retry = broker.again(&subscription, Message::clone(&original), Duration::ZERO).unwrap();
        publish(&*broker, retry.destination, retry.message).await.unwrap();
        let retried = Message::clone(&*consume(&mut source).await);
        publish(&*broker, broker.dead_letter(&subscription), retried).await.unwrap();
        let parts =
            |it: &Message| (it.id.clone(), body(it), it.headers.clone(), envelope::text(&it.native, "keys"));
        assert_eq!(parts(&*consume(&mut dead_letters).await), parts(&original));
    }
}

/// RocketMQ 5.3 ignores the setting, and uses its timer wheel.
#[tokio::test(flavor = "multi_thread")]
async fn retries_of_one_message_that_are_due_together_all_return() {
    let broker_config = "timerRocksDBEnable=true";
    let node = node(NodeOptions { broker_config, ..NodeOptions::default() });
    let (broker, subscription) = declared(&node.url()).await;
    send(&*broker, &subscription, Message::new("x").with_id("evt-1")).await;
    let mut source = broker.source(&subscription).await.unwrap();
    let original = Message::clone(&*consume(&mut source).await);
    let mut retry = broker.again(&subscription, original, Duration::ZERO).unwrap();
    let due = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(8);
    retry.message.native.set("delivery_timestamp", i64::try_from(due.as_millis()).unwrap());
    for _ in 0..3 {
        publish(&*broker, retry.destination.clone(), retry.message.clone()).await.unwrap();
    }
    for _ in 0..3 {
        let message = consume(&mut source).await;
        assert_eq!((&message.id, message.headers.len()), (&Some("evt-1".into()), 1), "{:?}", message.headers);
    }
}
