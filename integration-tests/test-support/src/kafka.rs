//! The Kafka fixture: each test's topics on a private node, reached through a TCP proxy.

pub mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part, as_text};
use aftercommit_core::{
    BoxError, Broker, Destination, HeaderValue, Headers, Hint, Message, Settlement, Subscription,
};
use aftercommit_kafka::Config;
use async_trait::async_trait;
use time::format_description::well_known::Rfc3339;

use self::server::{NODES, ProxiedRoute, Server};
use crate::message::set_envelope_headers;

/// Longer than a busy machine takes for an ordinary publish.
const DEADLINE: Duration = Duration::from_secs(40);
/// The deadline for publishes that get no response.
const SHORT_DEADLINE: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Long enough that a busy machine does not expire a member and cause redeliveries, and that an unacknowledged publish
/// times out first, even if a quarter of it has passed since the last heartbeat.
const SESSION_TIMEOUT: Duration = Duration::from_secs(16);
/// How often the client checks whether its session has expired.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_MESSAGE_SIZE: usize = 2 << 20;

/// Uses one node for all tests of the process.
#[derive(Debug)]
pub struct Fixture {
    /// The consumer group's session timeout.
    pub session: Duration,
}

impl Default for Fixture {
    fn default() -> Self {
        Self { session: SESSION_TIMEOUT }
    }
}

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "kafka"
    }

    async fn sandbox(&self, _test: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let server = NODES.shared().await?;
        let route = server.route()?;
        let deadline = if Ability::silence_publishes(needs) { SHORT_DEADLINE } else { DEADLINE };
        let config = Config::new(&format!("kafka://{}", route.bootstrap()))?
            .with_partitions(3)?
            .with_session_timeout(self.session)?
            .with_metadata_refresh(Duration::from_millis(500))?
            .with_publish_deadline(deadline)?
            .with_request_timeout(REQUEST_TIMEOUT)?
            .with_max_message_size(MAX_MESSAGE_SIZE)?;
        let name = format!("suite{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Ok(Arc::new(KafkaSandbox { server, route, config, name, deadline, session: self.session }))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![
            (Ability::Unroutable, "publishers write to the topic directly"),
            (Ability::Full, "topics have no length limit that rejects publishes"),
            (Ability::RemovedRoute, "the broker has no routing"),
        ]
    }
}

struct KafkaSandbox {
    server: Arc<Server>,
    route: ProxiedRoute,
    config: Config,
    name: String,
    deadline: Duration,
    session: Duration,
}

impl KafkaSandbox {
    fn topic(&self, topic: &str) -> String {
        format!("{}.{topic}", self.name)
    }
}

#[async_trait]
impl BrokerSandbox for KafkaSandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        Ok(aftercommit_kafka::connect(self.config.clone()).await?)
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        Ok(Subscription::new(consumer, self.topic(topic))?)
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(self.topic(topic))
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        let (topic, consumer) = (subscription.source.clone(), &subscription.consumer);
        // A topic's consumer also reads its retry topics.
        let source = topic.split(&format!(".{consumer}.retry")).next().unwrap_or(&topic);
        let group = format!("{source}.{consumer}");
        let lag = self.server.operate(move |operator| operator.lag(&group, &topic)).await?;
        let ready: i64 = lag.values().map(|lag| lag.offsets()).sum();
        Ok(Depth { ready: ready.try_into()?, unsettled: 0 })
    }

    fn settlement(&self) -> Settlement {
        Settlement::UpTo
    }

    fn hint(&self) -> Hint {
        Hint::FirstTime
    }

    /// A joining member is assigned partitions, requests their offsets and fetches.
    fn quiet(&self) -> Duration {
        Duration::from_millis(1500)
    }

    fn publish_deadline(&self) -> Duration {
        self.deadline
    }

    /// Headers are text, and envelope fields are stored in headers.
    fn expected(&self, sent: &Message) -> Message {
        let mut expected = sent.clone();
        let headers = std::mem::take(&mut expected.headers);
        expected.headers = headers.into_iter().map(|(name, value)| (name, as_text(value))).collect();
        let occurred_at = sent.occurred_at.map(|at| at.format(&Rfc3339).unwrap());
        set_envelope_headers(&mut expected.headers, sent, occurred_at.as_deref());
        expected
    }

    fn native(&self) -> Headers {
        // Excludes the timestamp, which is reported but never sent.
        let json = HeaderValue::ShortText("application/json".into());
        [("content_type".to_owned(), json)].into_iter().collect()
    }

    fn too_large(&self) -> usize {
        MAX_MESSAGE_SIZE + 1
    }

    async fn cut(&self) -> Result<(), BoxError> {
        self.route.proxy().cut();
        Ok(())
    }

    /// A cut connection keeps the assignment. Only a stall longer than the session ends it, which the client checks
    /// once a second.
    async fn lose(&self) -> Result<(), BoxError> {
        self.take_down().await?;
        tokio::time::sleep(self.session + POLL_INTERVAL * 2).await;
        self.bring_up().await
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        self.route.disconnect();
        Ok(())
    }

    async fn bring_up(&self) -> Result<(), BoxError> {
        Ok(self.route.proxy().accept()?)
    }

    async fn restart(&self) -> Result<(), BoxError> {
        self.server.control(|node| node.stop().and_then(|()| node.start_again())).await
    }

    async fn stall(&self) -> Result<(), BoxError> {
        self.route.proxy().blackhole();
        Ok(())
    }

    async fn go_on(&self) -> Result<(), BoxError> {
        self.route.proxy().end_blackhole();
        Ok(())
    }

    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        let source = subscription.source.clone();
        let topic = match part {
            Part::Source => source,
            Part::DeadLetter => format!("{source}.{}.dead", subscription.consumer),
            Part::Route => return Err("Kafka has no routes".into()),
        };
        self.server.operate(move |operator| operator.delete_topic(&topic)).await
    }

    async fn occupy(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let topic = subscription.source.clone();
        self.server.operate(move |operator| operator.create_topic(&topic, 1, &[])).await
    }

    /// The server's default is 1 MiB.
    async fn allow_large_messages(&self, subscription: &Subscription) -> Result<usize, BoxError> {
        let topic = subscription.source.clone();
        let settings = [("max.message.bytes", "8000000")];
        self.server.operate(move |operator| operator.create_topic(&topic, 3, &settings)).await?;
        Ok(6_000_000)
    }

    async fn limit(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let topic = subscription.source.clone();
        self.server
            .operate(move |operator| operator.configure_topic(&topic, &[("retention.bytes", "1000000")]))
            .await
    }
}
