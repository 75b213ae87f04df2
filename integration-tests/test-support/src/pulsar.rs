//! The Pulsar fixture: each test's topics on a private node, reached through a TCP proxy.

pub mod server;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part, as_text};
use aftercommit_conformance::driver::poll::Pacer;
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{
    BoxError, Broker, Destination, HeaderValue, Headers, Hint, Message, Outgoing, PublishError, Subscription,
};
use aftercommit_pulsar::{Config, SubscriptionType};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use test_servers::services::pulsar::{Operator, Start};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use self::server::{NODES, ProxiedRoute, Server, route_config};
use crate::message::set_envelope_headers;

/// Long enough for a busy broker that loads the topic first.
const DEADLINE: Duration = Duration::from_secs(60);
/// For tests whose publishes get no receipt and wait for the whole deadline.
const SHORT_DEADLINE: Duration = Duration::from_secs(15);
const MAX_MESSAGE_SIZE: usize = 2 << 20;
const PARTITIONS: u64 = 3;

/// Uses one node for all tests of the process.
#[derive(Debug, Default)]
pub struct Fixture {
    /// Every type but the default, shared, is ordered.
    pub subscription_type: SubscriptionType,
}

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "pulsar"
    }

    async fn sandbox(&self, _test: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let server = NODES.shared().await?;
        let route = server.route()?;
        let deadline = if Ability::silence_publishes(needs) { SHORT_DEADLINE } else { DEADLINE };
        let config = route_config(&route)
            .with_partitions(PARTITIONS.try_into()?)?
            .with_subscription_type(self.subscription_type)
            .with_partitions_refresh(Duration::from_millis(500))?
            .with_probe(Duration::from_millis(500))?
            .with_publish_deadline(deadline)?
            // Longer, so that a publish times out before the source notices and reconnects.
            .with_request_timeout(deadline + Duration::from_secs(10))?
            .with_max_message_size(MAX_MESSAGE_SIZE)?;
        let name = format!("suite{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let quiet = match self.subscription_type {
            // The broker waits a second before it gives a new active consumer messages that the old one may still be
            // handling.
            SubscriptionType::Failover => Duration::from_secs(2),
            // A busy broker is slow to redeliver a consumer's messages.
            _ => Duration::from_secs(1),
        };
        Ok(Arc::new(PulsarSandbox {
            server,
            route,
            config,
            name,
            deadline,
            quiet,
            subscriptions: Mutex::default(),
            is_down: AtomicBool::default(),
        }))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        let mut absent = vec![
            (Ability::Unroutable, "publishers write to the topic directly"),
            (Ability::RemovedRoute, "the broker has no routing"),
        ];
        match self.subscription_type {
            SubscriptionType::Shared => absent.push((Ability::Order, "a shared subscription is unordered")),
            SubscriptionType::Exclusive => {
                absent.push((Ability::SharedSource, "an exclusive subscription has one member"));
            }
            _ => {}
        }
        absent
    }
}

struct PulsarSandbox {
    server: Arc<Server>,
    route: ProxiedRoute,
    config: Config,
    name: String,
    deadline: Duration,
    quiet: Duration,
    subscriptions: Mutex<Vec<Subscription>>,
    is_down: AtomicBool,
}

impl PulsarSandbox {
    fn topic(&self, topic: &str) -> String {
        format!("{}.{topic}", self.name)
    }

    /// The consumers of this sandbox's subscriptions, with their connection times.
    async fn members(&self) -> Result<HashSet<(String, String)>, BoxError> {
        let known = self.subscriptions.lock().unwrap().clone();
        let list = move |operator: &Operator| {
            let mut members = HashSet::new();
            for (subscription, partition) in known.iter().flat_map(|it| (0..PARTITIONS).map(move |n| (it, n)))
            {
                let topic = format!("{}-partition-{partition}", subscription.source);
                // A missing topic has no consumers.
                let found = operator.consumers(&topic, subscription.consumer.as_str()).unwrap_or_default();
                members
                    .extend(found.into_iter().map(|it| (format!("{topic} {}", it.name), it.connected_since)));
            }
            Ok(members)
        };
        self.server.operate(list).await
    }
}

/// Whether Pulsar's event time cannot represent it exactly.
fn needs_header(at: &OffsetDateTime) -> bool {
    !at.nanosecond().is_multiple_of(1_000_000) || !at.offset().is_utc()
}

fn to_utf8(value: HeaderValue) -> HeaderValue {
    match value {
        HeaderValue::Null => HeaderValue::text(""),
        HeaderValue::Text(bytes) if std::str::from_utf8(&bytes).is_err() => {
            HeaderValue::text(json!({"base64": STANDARD.encode(&bytes)}).to_string())
        }
        value => value,
    }
}

#[async_trait]
impl BrokerSandbox for PulsarSandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        Ok(aftercommit_pulsar::connect(self.config.clone()).await?)
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        let subscription = Subscription::new(consumer, self.topic(topic))?;
        self.subscriptions.lock().unwrap().push(subscription.clone());
        Ok(subscription)
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(self.topic(topic))
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        let (topic, consumer) = (subscription.source.clone(), subscription.consumer.to_string());
        let backlog = self.server.operate(move |operator| operator.backlog(&topic, &consumer)).await?;
        let ready = backlog.entries.saturating_sub(backlog.unacked);
        Ok(Depth { ready, unsettled: backlog.unacked })
    }

    fn hint(&self) -> Hint {
        Hint::FirstTime
    }

    fn quiet(&self) -> Duration {
        self.quiet
    }

    fn publish_deadline(&self) -> Duration {
        self.deadline
    }

    /// The messages buffered while nothing is settled (see `docs/reference/pulsar.md`). The library holds `full` messages per
    /// partition, and each probe drains them into the buffer. Probes run every half second up to the prefetch plus
    /// twice the permits, then ever less often: one round exceeds that bound, and others follow within seconds.
    fn ahead(&self, prefetch: u64) -> u64 {
        let permits = (prefetch / PARTITIONS).max(1);
        let full = 2 * permits + 2;
        prefetch + 2 * permits + 5 * PARTITIONS * full
    }

    /// Headers become text, one per name, and null becomes empty. Envelope fields are carried as properties, except
    /// that a UTC time in whole milliseconds uses Pulsar's event time.
    fn expected(&self, sent: &Message) -> Message {
        let mut expected = sent.clone();
        let mut headers = Headers::new();
        for (name, value) in std::mem::take(&mut expected.headers) {
            headers.set(name, to_utf8(as_text(value)));
        }
        expected.headers = headers;
        let occurred_at = sent.occurred_at.filter(needs_header).map(|at| at.format(&Rfc3339).unwrap());
        set_envelope_headers(&mut expected.headers, sent, occurred_at.as_deref());
        expected
    }

    fn native(&self) -> Headers {
        let json = HeaderValue::ShortText("application/json".into());
        [("content_type".to_owned(), json)].into_iter().collect()
    }

    fn too_large(&self) -> usize {
        MAX_MESSAGE_SIZE + 1
    }

    /// The broker measures backlogs only periodically, and accepts publishes until then.
    async fn full(&self) -> Result<Destination, BoxError> {
        let topic = self.topic("full");
        let name = topic.clone();
        let quota = json!({"limitSize": 10, "policy": "producer_exception"});
        let create = move |operator: &Operator| {
            operator.create_topic(&name, None)?;
            operator.create_subscription(&name, "backlog", Start::Earliest)?;
            operator.set_on_topic(&name, "backlogQuota", &quota)
        };
        self.server.operate(create).await?;
        let (publisher, to) = (self.connect().await?.publisher().await?, Destination::new(topic));
        let full = async {
            let filling = || publisher.publish(Outgoing::new(to.clone(), Message::new("filling")));
            while !matches!(filling().await, Err(PublishError::Refused { .. })) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(self.patience(), full).await?;
        Ok(to)
    }

    async fn cut(&self) -> Result<(), BoxError> {
        self.route.proxies().iter().for_each(Proxy::cut);
        Ok(())
    }

    /// Returns once all consumers have resubscribed, the only sign that they have noticed. Until then they unknowingly
    /// work on deliveries that they have lost. Consumers that died while the network was down never resubscribe,
    /// although the broker may still list them.
    async fn lose(&self) -> Result<(), BoxError> {
        let is_down = self.is_down.load(Ordering::Relaxed);
        let before = if is_down { HashSet::new() } else { self.members().await? };
        self.take_down().await?;
        self.bring_up().await?;
        let names: HashSet<_> = before.iter().map(|(name, _)| name).collect();
        let mut now = HashSet::new();
        let polling = async {
            let mut pacer = Pacer::start();
            loop {
                now = self.members().await?;
                let reconnected = now.iter().filter(|member| !before.contains(*member));
                if reconnected.filter(|(name, _)| names.contains(name)).count() == names.len() {
                    return Ok(());
                }
                pacer.pause().await;
            }
        };
        let polled = tokio::time::timeout(self.patience(), polling).await;
        polled.map_err(|_| format!("not all consumers resubscribed: {before:?}, {now:?}"))?
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        self.is_down.store(true, Ordering::Relaxed);
        self.route.disconnect();
        Ok(())
    }

    async fn bring_up(&self) -> Result<(), BoxError> {
        for proxy in self.route.proxies() {
            proxy.accept()?;
        }
        self.is_down.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn restart(&self) -> Result<(), BoxError> {
        self.server.control(|node| node.stop().and_then(|()| node.start_again())).await
    }

    async fn stall(&self) -> Result<(), BoxError> {
        self.route.proxies().iter().for_each(Proxy::blackhole);
        Ok(())
    }

    async fn go_on(&self) -> Result<(), BoxError> {
        self.route.proxies().iter().for_each(Proxy::end_blackhole);
        Ok(())
    }

    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        let source = subscription.source.clone();
        let topic = match part {
            Part::Source => source,
            Part::DeadLetter => format!("{source}.{}.dead", subscription.consumer),
            Part::Route => return Err("Pulsar has no routes".into()),
        };
        self.server.operate(move |operator| operator.delete_topic(&topic)).await
    }

    async fn occupy(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let topic = subscription.source.clone();
        self.server.operate(move |operator| operator.create_topic(&topic, Some(1))).await
    }

    async fn limit(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let topic = subscription.source.clone();
        let quota = json!({"limitSize": 1_000_000, "policy": "consumer_backlog_eviction"});
        self.server.operate(move |operator| operator.set_on_topic(&topic, "backlogQuota", &quota)).await
    }
}
