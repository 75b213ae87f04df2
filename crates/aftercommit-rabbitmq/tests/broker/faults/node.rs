//! Tests on private nodes, which they may configure, stop and kill.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{
    Broker, Message, PublishError, Publisher, Redelivered, SettleError, Source, Subscription,
};
use aftercommit_rabbitmq::{Config, QueueType};
use test_servers::services::rabbitmq::{Node, NodeOptions};
use test_support::broker::ack_each;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{until_down, until_up};
use crate::support::{TIMEOUT, ack, long_timeouts, send, take, take_one, text};

async fn node(extra_config: &'static str) -> Arc<Node> {
    let started = spawn_blocking(move || Node::start(NodeOptions { extra_config })).await.unwrap();
    Arc::new(started.expect("failed to start a private RabbitMQ node; run `cargo xtask fixture`"))
}

/// Runs a blocking operation on a node.
async fn on<T: Send + 'static>(node: &Arc<Node>, operation: impl FnOnce(&Node) -> T + Send + 'static) -> T {
    let node = Arc::clone(node);
    spawn_blocking(move || operation(&node)).await.unwrap()
}

struct Fixture {
    broker: Arc<dyn Broker>,
    subscription: Subscription,
}

impl Fixture {
    async fn new(config: Config, source: &str) -> Self {
        let broker = aftercommit_rabbitmq::connect(long_timeouts(config)).await.unwrap();
        let subscription = Subscription::new("tester", source).unwrap().failures_at_broker();
        broker.declare(&subscription).await.unwrap();
        Self { broker, subscription }
    }

    async fn source(&self) -> Box<dyn Source> {
        self.broker.source(&self.subscription).await.unwrap()
    }

    async fn publish(&self, publisher: &dyn Publisher, body: &str) -> Result<(), PublishError> {
        let to = aftercommit_core::Destination::new("").with_routing_key(&self.subscription.source);
        send(publisher, to, Message::new(body.to_owned())).await.map(|_| ())
    }

    async fn publish_until_ok(&self, publisher: &dyn Publisher, body: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = self.publish(publisher, body).await {
            assert!(error.is_retryable() && Instant::now() < deadline, "{error}");
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Each probe of a missing exchange closes a channel, and a connection has a limited number of channel ids.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishes_to_a_missing_exchange_do_not_exhaust_channel_ids() {
    let node = node("channel_max = 8").await;
    let fixture = Fixture::new(Config::new(&node.amqp_url()).unwrap(), "often").await;
    let publisher = fixture.broker.publisher().await.unwrap();
    for number in 0..30 {
        let missing = aftercommit_core::Destination::new("not.there");
        let result = send(&*publisher, missing, Message::new("x")).await;
        assert!(matches!(result, Err(PublishError::Refused { later: true, .. })), "{number}: {result:?}");
    }
    fixture.publish(&*publisher, "x").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_restart_loses_nothing_and_consuming_resumes() {
    let node = node("").await;
    for (kind, is_killed) in [(QueueType::Quorum, true), (QueueType::Classic, false)] {
        let config = Config::new(&node.amqp_url()).unwrap().with_queue_type(kind);
        let fixture = Fixture::new(config, &format!("restart.{}", kind as u8)).await;
        let publisher = fixture.broker.publisher().await.unwrap();
        for body in ["1", "2", "3"] {
            fixture.publish(&*publisher, body).await.unwrap();
        }
        let mut source = fixture.source().await;
        let health = source.health();
        let mut stale = take(&mut source, 3).await;
        ack(stale.remove(0)).await.unwrap();
        on(&node, move |node| if is_killed { node.kill() } else { node.stop() }).await.unwrap();
        until_down(&health).await;
        assert!(stale.iter().all(aftercommit_core::Delivery::is_lost));
        on(&node, Node::start_again).await.unwrap();
        until_up(&health).await;
        let result = ack(stale.remove(0)).await;
        assert!(matches!(result, Err(SettleError::Lost { .. })), "{result:?}");
        fixture.publish_until_ok(&*publisher, "4").await;
        // The first acknowledgement may have been lost with the node.
        let mut bodies = Vec::new();
        while bodies.last().is_none_or(|body| body != "4") {
            let delivery = take_one(&mut source).await;
            bodies.push(text(&delivery));
            ack(delivery).await.unwrap();
        }
        bodies.retain(|body| body != "1");
        assert_eq!(bodies, ["2", "3", "4"], "{kind:?}");
        source.close().await.unwrap();
    }
}

/// The broker closes the channel with 406 because a handler exceeded `consumer_timeout`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_timeout_causes_a_reconnect_and_loses_no_message() {
    let node = node("consumer_timeout = 2000\n").await;
    // The channel's check interval, which the configuration file cannot set.
    let tick = "application:set_env(rabbit, channel_tick_interval, 1000).";
    on(&node, move |node| node.ctl(&["eval", tick])).await.unwrap();
    for kind in [QueueType::Quorum, QueueType::Classic] {
        let config = Config::new(&node.amqp_url()).unwrap().with_queue_type(kind);
        let fixture = Fixture::new(config, &format!("timeout.{}", kind as u8)).await;
        let publisher = fixture.broker.publisher().await.unwrap();
        fixture.publish(&*publisher, "slow").await.unwrap();
        let mut source = fixture.source().await;
        let health = source.health();
        let slow = take_one(&mut source).await;
        let deadline = Instant::now() + TIMEOUT;
        let (mut quick, mut is_redelivered) = (0, false);
        // Wait for the broker to close the channel, and then for the slow message's redelivery.
        while !slow.is_lost() || !is_redelivered {
            assert!(Instant::now() < deadline, "lost: {}, redelivered: {is_redelivered}", slow.is_lost());
            fixture.publish_until_ok(&*publisher, "quick").await;
            let delivery = take_one(&mut source).await;
            if text(&delivery) == "slow" {
                is_redelivered = true;
                assert_eq!(delivery.redelivered, Redelivered::Yes);
            }
            quick += usize::from(text(&delivery) == "quick");
            if let Err(error) = ack(delivery).await {
                assert!(matches!(error, SettleError::Lost { .. }), "{error:?}");
            }
        }
        assert!(quick > 0, "no other message was delivered");
        let result = ack(slow).await;
        assert!(matches!(result, Err(SettleError::Lost { .. })), "{result:?}");
        until_up(&health).await;
        source.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_alarm_times_out_publishes_and_does_not_affect_consumers() {
    let node = node("").await;
    let config = Config::new(&node.amqp_url()).unwrap();
    let fixture = Fixture::new(config.clone(), "alarm").await;
    let before = fixture.broker.publisher().await.unwrap();
    for body in ["1", "2"] {
        fixture.publish(&*before, body).await.unwrap();
    }
    // Long enough for the blocked notification to arrive; until then, each publish is sent.
    let short_deadline = long_timeouts(config).with_publish_deadline(Duration::from_secs(5)).unwrap();
    let publisher = aftercommit_rabbitmq::connect(short_deadline).await.unwrap().publisher().await.unwrap();
    let mut source = fixture.source().await;
    let waiting = take(&mut source, 2).await;
    on(&node, |node| node.ctl(&["set_vm_memory_high_watermark", "0"])).await.unwrap();
    let mut mentions_alarm = false;
    for _ in 0..3 {
        // The alarm does not end before the test ends it.
        let result = timeout(TIMEOUT, fixture.publish(&*publisher, "3")).await.expect("timed out");
        match result.unwrap_err() {
            PublishError::Unknown { reason, .. } => mentions_alarm |= reason.contains("blocks publishers"),
            error => panic!("{error:?}"),
        }
    }
    assert!(mentions_alarm, "no error mentions the alarm");
    assert!(source.health().is_up());
    ack_each(waiting).await;
    on(&node, |node| node.ctl(&["set_vm_memory_high_watermark", "0.4"])).await.unwrap();
    fixture.publish_until_ok(&*publisher, "4").await;
    // An unsent publish is dropped once its caller has timed out, so at most one copy dates from the start of the
    // alarm.
    let mut bodies = Vec::new();
    while bodies.last().is_none_or(|body| body != "4") {
        let delivery = take_one(&mut source).await;
        bodies.push(text(&delivery));
        ack(delivery).await.unwrap();
    }
    assert!(bodies.len() <= 2, "{bodies:?}");
}
