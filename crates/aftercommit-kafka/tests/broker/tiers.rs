//! Retry tiers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, Delivery, Destination, Message, Outgoing, Publisher, RetryPolicy, SettleError, Subscription,
};
use aftercommit_kafka::{Assignor, Start, connect};
use test_support::broker::ack_each;
use test_support::kafka::server::{NODES, Server};
use tokio::time::{Instant, timeout};

use crate::logs;
use crate::support::{
    TIMEOUT, ack, body, broker, config, config_at, consume, delete_topics, operate, operate_on, publish_to,
    send, take, take_one, unique, until,
};

const SHORT: Duration = Duration::from_millis(1500);
const LONG: Duration = Duration::from_secs(8);

/// After this long without a message, no more are expected.
const QUIET: Duration = Duration::from_secs(2);

fn policy(delays: &[Duration]) -> RetryPolicy {
    RetryPolicy::new(delays).unwrap().with_max_local_delay(Duration::ZERO)
}

fn subscription(consumer: &str, topic: &str) -> Subscription {
    Subscription::new(consumer, topic)
        .unwrap()
        .unordered()
        .failures_at_broker()
        .with_retry(policy(&[SHORT, LONG]))
}

async fn clean_up(subscriptions: &[&Subscription]) {
    let mut all = BTreeSet::new();
    for Subscription { source, consumer, .. } in subscriptions {
        all.insert(source.clone());
        let parts = ["dead", "retry", "retry.1500ms", "retry.8s"];
        all.extend(parts.map(|part| format!("{source}.{consumer}.{part}")));
    }
    delete_topics(Vec::from_iter(all)).await;
}

/// Publishes a retry and settles its original. Returns when it was published.
async fn defer(
    broker: &dyn Broker,
    publisher: &dyn Publisher,
    subscription: &Subscription,
    delivery: Delivery,
    after: Duration,
) -> Instant {
    let copy = broker.again(subscription, (*delivery.message).clone(), after).expect("no retry tier");
    let since = Instant::now();
    publisher.publish(copy).await.unwrap();
    ack(delivery).await.unwrap();
    since
}

#[tokio::test]
async fn retry_is_delivered_when_due_and_only_to_its_consumer() {
    let broker = broker(config().with_partitions(2).unwrap()).await;
    let topic = unique("again");
    let (own, foreign) = (subscription("tester", &topic), subscription("other", &topic));
    broker.declare(&own).await.unwrap();
    broker.declare(&foreign).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    let (mut source, mut other) =
        (broker.source(&own).await.unwrap(), broker.source(&foreign).await.unwrap());
    send(&*publisher, Destination::new(&topic), Message::new("m").with_id("m").with_key("k")).await.unwrap();
    let mut delivery = take_one(&mut source).await;
    for after in [SHORT, SHORT, LONG, Duration::ZERO] {
        let since = defer(&*broker, &*publisher, &own, delivery, after).await;
        delivery = take_one(&mut source).await;
        assert!(since.elapsed() >= after, "redelivered after {:?}, expected {after:?}", since.elapsed());
        assert_eq!((body(&delivery).as_str(), delivery.message.key.as_deref()), ("m", Some(&b"k"[..])));
    }
    ack(delivery).await.unwrap();
    ack(take_one(&mut other).await).await.unwrap();
    for source in [&mut source, &mut other] {
        assert!(timeout(QUIET, source.recv(1)).await.is_err(), "unexpected redelivery");
    }
    source.close().await.unwrap();
    other.close().await.unwrap();
    let broker = crate::support::broker(config()).await;
    let mut reopened = broker.source(&own).await.unwrap();
    assert!(timeout(QUIET, reopened.recv(1)).await.is_err(), "retry tiers should be committed too");
    reopened.close().await.unwrap();
    clean_up(&[&own, &foreign]).await;
}

/// The prefetch is 1, and a waiting retry never uses that slot.
#[tokio::test]
async fn waiting_retry_blocks_no_other_message() {
    const HOUR: Duration = Duration::from_secs(3600);
    let broker = broker(config().with_partitions(1).unwrap()).await;
    let own = Subscription::new("tester", unique("meanwhile"))
        .unwrap()
        .failures_at_broker()
        .with_prefetch(1)
        .unwrap();
    let own = own.with_retry(policy(&[SHORT, HOUR]));
    broker.declare(&own).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    let mut source = broker.source(&own).await.unwrap();
    let to = Destination::new(&own.source);
    for text in ["long", "short"] {
        send(&*publisher, to.clone(), Message::new(text)).await.unwrap();
    }
    let long = take_one(&mut source).await;
    defer(&*broker, &*publisher, &own, long, HOUR).await;
    let short = take_one(&mut source).await;
    let since = defer(&*broker, &*publisher, &own, short, SHORT).await;
    send(&*publisher, to, Message::new("new")).await.unwrap();
    // Their order depends on the machine's load.
    let mut received = BTreeSet::new();
    for _ in 0..2 {
        let delivery = take_one(&mut source).await;
        let text = body(&delivery);
        assert!(text != "short" || since.elapsed() >= SHORT, "redelivered after only {:?}", since.elapsed());
        received.insert(text);
        ack(delivery).await.unwrap();
    }
    assert_eq!(received, ["new", "short"].map(str::to_owned).into());
    source.close().await.unwrap();
    let topics = ["", ".tester.dead", ".tester.retry", ".tester.retry.1500ms", ".tester.retry.1h"];
    let topics = topics.map(|part| format!("{}{part}", own.source));
    delete_topics(topics.into()).await;
}

/// The session of the member that crashes and of its successor, which sends four heartbeats per session.
const SHORT_SESSION: Duration = Duration::from_millis(1500);
/// Long enough that a busy machine does not expire a member, which would lose its deliveries.
const SESSION: Duration = Duration::from_secs(30);

async fn member(bootstrap: &str, assignor: Assignor, session: Duration) -> Arc<dyn Broker> {
    let config = config_at(bootstrap).with_assignor(assignor);
    let config = config.with_partitions(4).unwrap().with_session_timeout(session).unwrap();
    connect(config.with_metadata_refresh(Duration::from_millis(500)).unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_retries_survive_a_member_crash_with_cooperative_assignor() {
    check_member_crash(Assignor::CooperativeSticky).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_retries_survive_a_member_crash_with_range_assignor() {
    check_member_crash(Assignor::Range).await;
}

async fn check_member_crash(assignor: Assignor) {
    let server = NODES.shared().await.unwrap();
    let route = server.route().unwrap();
    let own = subscription("tester", &unique("members"));
    let first = member(&route.bootstrap(), assignor, SHORT_SESSION).await;
    first.declare(&own).await.unwrap();
    let second = member(&server.bootstrap(), assignor, SHORT_SESSION).await;
    let publisher = second.publisher().await.unwrap();
    let mut crashing = first.source(&own).await.unwrap();
    let since = Instant::now();
    let wait = LONG;
    let numbers: BTreeSet<_> = (0..40).map(|number| number.to_string()).collect();
    for number in &numbers {
        let message = Message::new(number.clone()).with_key(number.clone());
        publisher.publish(first.again(&own, message, wait).unwrap()).await.unwrap();
    }
    // Publishing may have taken as long as the delay. Anything delivered is unsettled and will be redelivered.
    if let Ok(early) = timeout(SHORT, crashing.recv(1)).await {
        assert!(since.elapsed() >= wait, "delivered early, after {:?}: {early:?}", since.elapsed());
    }
    let mut source = second.source(&own).await.unwrap();
    until("two members with two partitions each", TIMEOUT, || is_balanced(&server, &own)).await;
    route.disconnect();
    drop(crashing);
    let mut received = BTreeSet::new();
    while received.len() < numbers.len() {
        let delivery = take_one(&mut source).await;
        assert!(since.elapsed() >= wait, "{} arrived after only {:?}", body(&delivery), since.elapsed());
        let number = body(&delivery);
        match ack(delivery).await {
            Ok(_) => drop(received.insert(number)),
            // A busy machine missed the session timeout, so the message is redelivered.
            Err(SettleError::Lost { .. }) => {}
            Err(error) => panic!("{number}: {error}"),
        }
    }
    assert_eq!(received, numbers);
    source.close().await.unwrap();
}

/// Whether two members have half of the topic each.
async fn is_balanced(server: &Arc<Server>, subscription: &Subscription) -> bool {
    let group = format!("{}.{}", subscription.source, subscription.consumer);
    let group = server.operate(move |operator| operator.group(&group)).await.unwrap();
    let members = group.map(|group| group.members).unwrap_or_default();
    members.len() == 2 && members.iter().all(|member| member.partitions.len() == 2)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_tier_is_read_from_its_start_with_cooperative_assignor() {
    check_recreated_tier(Assignor::CooperativeSticky).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_tier_is_read_from_its_start_with_range_assignor() {
    check_recreated_tier(Assignor::Range).await;
}

/// The old topic's offset must not apply to the new one, which immediately grows to the same length.
async fn check_recreated_tier(assignor: Assignor) {
    logs::capture();
    let server = NODES.shared().await.unwrap();
    let own = subscription("tester", &unique("recreated"));
    let broker = member(&server.bootstrap(), assignor, SESSION).await;
    broker.declare(&own).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    let mut source = broker.source(&own).await.unwrap();
    let defer = async |range: std::ops::Range<u32>| {
        for number in range {
            let message = Message::new(number.to_string()).with_key("k");
            publisher.publish(broker.again(&own, message, SHORT).unwrap()).await.unwrap();
        }
    };
    defer(0..5).await;
    ack_each(take(&mut source, 5).await).await;
    let tier = broker.again(&own, Message::default(), SHORT).unwrap().destination.name;
    let deleted = tier.clone();
    server.operate(move |operator| operator.delete_topic(&deleted)).await.unwrap();
    // If it were recreated before the next refresh, the client could not tell it from the old one.
    logs::wait_for(&[&tier, "retry topic does not exist"]).await;
    send(&*publisher, Destination::new(&own.source), Message::new("other")).await.unwrap();
    let other = take_one(&mut source).await;
    assert_eq!(body(&other), "other", "the main topic should still be consumed");
    ack(other).await.unwrap();
    broker.declare(&own).await.unwrap();
    defer(10..20).await;
    let received: Vec<_> = take(&mut source, 10).await.iter().map(body).collect();
    assert_eq!(received, (10..20).map(|number| number.to_string()).collect::<Vec<_>>());
    source.close().await.unwrap();
}

/// A retry tier of an earlier policy may still hold messages.
#[tokio::test]
async fn tier_removed_from_the_policy_is_drained() {
    let broker = broker(config().with_partitions(1).unwrap()).await;
    let before = subscription("tester", &unique("former"));
    broker.declare(&before).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    publisher.publish(broker.again(&before, Message::new("m"), LONG).unwrap()).await.unwrap();
    let now = before.clone().with_retry(policy(&[SHORT]));
    let mut source = broker.source(&now).await.unwrap();
    ack(take_one(&mut source).await).await.unwrap();
    source.close().await.unwrap();
    clean_up(&[&before]).await;
}

/// `Start::Latest` applies to the source topic, not to waiting retries.
#[tokio::test]
async fn start_latest_does_not_skip_waiting_retries() {
    let config = config().with_partitions(1).unwrap().with_start(Start::Latest);
    let broker = broker(config).await;
    let own = subscription("tester", &unique("latest"));
    broker.declare(&own).await.unwrap();
    let publisher = broker.publisher().await.unwrap();
    publisher.publish(Outgoing::new(Destination::new(&own.source), Message::new("old"))).await.unwrap();
    publisher.publish(broker.again(&own, Message::new("waits"), SHORT).unwrap()).await.unwrap();
    for _ in 0..2 {
        let mut source = broker.source(&own).await.unwrap();
        let delivery = take_one(&mut source).await;
        assert_eq!(body(&delivery), "waits");
        // It is unsettled, so it is redelivered.
        drop(delivery);
        source.close().await.unwrap();
    }
    clean_up(&[&own]).await;
}

#[tokio::test]
async fn drained_tiers_can_be_deleted_with_failures_in_the_database() {
    logs::capture();
    let config = config().with_partitions(1).unwrap().with_metadata_refresh(Duration::from_millis(500));
    let broker = broker(config.unwrap()).await;
    let old = subscription("tester", &unique("drained"));
    let new = old.clone().failures_in_database();
    broker.declare(&old).await.unwrap();
    let retry = broker.again(&old, Message::new("retry"), SHORT).unwrap();
    let tier = retry.destination.name.clone();
    broker.publisher().await.unwrap().publish(retry).await.unwrap();
    let findings = broker.check(&new).await.unwrap();
    assert!(
        matches!(&findings[..], [only] if only.place.ends_with(&tier) && only.what.ends_with("lag is 1")),
        "{findings:?}"
    );
    let mut source = broker.source(&new).await.unwrap();
    ack(take_one(&mut source).await).await.unwrap();
    assert_eq!(broker.check(&new).await.unwrap(), []);

    let topics =
        ["dead", "retry", "retry.1500ms", "retry.8s"].map(|part| format!("{}.tester.{part}", old.source));
    delete_topics(topics.into()).await;
    logs::wait_for(&[&old.source, "partitions revoked"]).await;
    publish_to(&*broker, &new.source, 0, &["next"]).await;
    consume(&mut source, "next").await;
    assert!(timeout(QUIET, source.recv(1)).await.is_err(), "unexpected redelivery");
    assert_eq!(source.health().reason(), None);
    assert_eq!(broker.check(&new).await.unwrap(), []);
    source.close().await.unwrap();
    operate(move |operator| operator.delete_topic(&new.source)).await;
}

#[tokio::test]
async fn drained_tiers_can_be_deleted_after_a_policy_change() {
    logs::capture();
    let config = config().with_partitions(1).unwrap().with_metadata_refresh(Duration::from_millis(500));
    let broker = broker(config.unwrap()).await;
    let old = subscription("tester", &unique("blocking")).with_retry(policy(&[SHORT]));
    let new = old.clone().with_retry(RetryPolicy::default().blocking_keys());
    broker.declare(&old).await.unwrap();
    let retry = broker.again(&old, Message::new("retry"), SHORT).unwrap();
    let tier = retry.destination.name.clone();
    broker.publisher().await.unwrap().publish(retry).await.unwrap();
    let mut source = broker.source(&new).await.unwrap();
    ack(take_one(&mut source).await).await.unwrap();

    operate_on(&tier, |operator, name| operator.delete_topic(name)).await;
    logs::wait_for(&[&tier, "INFO", "it is not needed"]).await;
    logs::wait_for(&[&old.source, "partitions revoked"]).await;
    publish_to(&*broker, &new.source, 0, &["next"]).await;
    consume(&mut source, "next").await;
    assert_eq!(source.health().reason(), None);
    assert_eq!(broker.check(&new).await.unwrap(), []);
    source.close().await.unwrap();
    let topics = ["", ".tester.dead", ".tester.retry"].map(|suffix| format!("{}{suffix}", new.source));
    delete_topics(topics.into()).await;
}
