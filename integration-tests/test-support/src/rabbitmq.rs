//! The RabbitMQ fixture: each test's queues on a private node, reached through a TCP proxy.

mod server;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{BoxError, Broker, Destination, HeaderValue, Headers, Message, Subscription};
use aftercommit_rabbitmq::{Config, QueueType};
use async_trait::async_trait;
use lapin::options::{ExchangeDeclareOptions, QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};
use test_servers::services::rabbitmq::Operator;
use time::format_description::well_known::Rfc3339;
use tokio::task::spawn_blocking;

use self::server::{NODES, Server};

const KEY: &str = "key";
/// Longer than a busy machine takes for an ordinary publish.
const DEADLINE: Duration = Duration::from_secs(60);
/// For tests whose publishes are never confirmed and wait for the whole deadline.
const SHORT_DEADLINE: Duration = Duration::from_secs(10);
const MAX_MESSAGE_SIZE: usize = 4 << 20;

/// Uses one node for all tests of the process.
#[derive(Debug)]
pub struct Fixture {
    /// The type of every declared queue.
    pub queue_type: QueueType,
}

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "rabbitmq"
    }

    async fn sandbox(&self, _test: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let server = NODES.shared().await?;
        let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, server.amqp_port())))?;
        let mut url = url::Url::parse(&server.amqp_url())?;
        url.set_port(Some(proxy.addr().port())).unwrap();
        let deadline = if Ability::silence_publishes(needs) { SHORT_DEADLINE } else { DEADLINE };
        let config = Config::new(url.as_str())?
            .with_management(&server.management_url())?
            .with_queue_type(self.queue_type)
            // Two missed heartbeats close a connection, so an unconfirmed publish times out first.
            .with_heartbeat(deadline)?
            .with_connect_timeout(deadline * 2)?
            .with_publish_deadline(deadline)?
            .with_max_message_size(MAX_MESSAGE_SIZE)?;
        let name = format!("suite{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Ok(Arc::new(RabbitSandbox { server, proxy, config, name, deadline, queue_type: self.queue_type }))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        vec![(Ability::RepeatedHeaders, "AMQP header names are unique")]
    }
}

struct RabbitSandbox {
    server: Arc<Server>,
    proxy: Proxy,
    config: Config,
    name: String,
    deadline: Duration,
    queue_type: QueueType,
}

impl RabbitSandbox {
    /// An administrative connection that bypasses the proxy.
    async fn admin_channel(&self) -> Result<(Connection, Channel), BoxError> {
        let url = self.server.amqp_url();
        let connection = Connection::connect(&url, ConnectionProperties::default()).await?;
        let channel = connection.create_channel().await?;
        Ok((connection, channel))
    }

    async fn set_policy(&self, queue: String, key: &'static str, value: u32) -> Result<(), BoxError> {
        let operator = Operator::at(&self.server.management_url());
        let applying = spawn_blocking(move || {
            operator.set_policy(&queue, &serde_json::json!({ key: value }))?;
            operator.await_policy(&queue, key)
        });
        Ok(applying.await??)
    }

    fn exchange(&self, topic: &str) -> String {
        format!("{}.{topic}", self.name)
    }
}

#[async_trait]
impl BrokerSandbox for RabbitSandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        Ok(aftercommit_rabbitmq::connect(self.config.clone()).await?)
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        let queue = format!("{}.{topic}.{consumer}", self.name);
        Ok(Subscription::new(consumer, queue)?.with_binding(self.exchange(topic), KEY))
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(self.exchange(topic)).with_routing_key(KEY)
    }

    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        let queue = subscription.source.clone();
        let depth = self.server.operate(move |depths| depths.of(&queue)).await?;
        Ok(Depth { ready: depth.ready, unsettled: depth.unsettled })
    }

    fn publish_deadline(&self) -> Duration {
        self.deadline
    }

    /// Envelope fields are also carried as headers, short text becomes text, and the time may come from a property.
    fn expected(&self, sent: &Message) -> Message {
        let mut expected = sent.clone();
        let headers = std::mem::take(&mut expected.headers);
        expected.headers = headers.into_iter().map(|(name, value)| (name, as_received(value))).collect();
        for (name, field) in [
            ("schemaVersion", &sent.schema_version),
            ("aggregateId", &sent.aggregate_id),
            ("traceId", &sent.trace_id),
            ("occurredAt", &sent.occurred_at.map(|at| at.format(&Rfc3339).unwrap())),
        ] {
            if let Some(text) = field {
                expected.headers.set(name, text.as_str());
            }
        }
        if let Some(HeaderValue::Timestamp(seconds)) = sent.native.get("timestamp") {
            let at = time::OffsetDateTime::from_unix_timestamp((*seconds).try_into().unwrap()).unwrap();
            expected.occurred_at.get_or_insert(at);
        }
        if let Some(key) = &sent.key {
            expected.headers.set(KEY, HeaderValue::Text(key.clone()));
        }
        expected
    }

    fn native(&self) -> Headers {
        [
            ("content_type", HeaderValue::ShortText("application/json".into())),
            ("content_encoding", HeaderValue::ShortText("identity".into())),
            ("priority", HeaderValue::U8(3)),
            ("reply_to", HeaderValue::ShortText("answers".into())),
            ("timestamp", HeaderValue::Timestamp(1_700_000_000)),
            ("app_id", HeaderValue::ShortText("order-service".into())),
            ("cluster_id", HeaderValue::ShortText("one".into())),
        ]
        .map(|(name, value)| (name.to_owned(), value))
        .into_iter()
        .collect()
    }

    fn too_large(&self) -> usize {
        MAX_MESSAGE_SIZE + 1
    }

    async fn unroutable(&self) -> Result<Destination, BoxError> {
        let (_connection, channel) = self.admin_channel().await?;
        let name = format!("{}.unbound", self.name);
        let options = ExchangeDeclareOptions::default();
        let declared = channel.exchange_declare(
            name.as_str().into(),
            ExchangeKind::Fanout,
            options,
            FieldTable::default(),
        );
        declared.await?;
        Ok(Destination::new(name).with_routing_key(KEY))
    }

    async fn full(&self) -> Result<Destination, BoxError> {
        let (_connection, channel) = self.admin_channel().await?;
        let name = format!("{}.full", self.name);
        let mut arguments = FieldTable::default();
        arguments.insert("x-max-length".into(), AMQPValue::LongInt(1));
        arguments.insert("x-overflow".into(), AMQPValue::LongString("reject-publish".into()));
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        channel.queue_declare(name.as_str().into(), options, arguments).await?;
        channel.confirm_select(lapin::options::ConfirmSelectOptions::default()).await?;
        let (options, properties) =
            (lapin::options::BasicPublishOptions::default(), BasicProperties::default());
        channel.basic_publish("".into(), name.as_str().into(), options, b"filler", properties).await?.await?;
        Ok(Destination::new("").with_routing_key(name))
    }

    async fn cut(&self) -> Result<(), BoxError> {
        self.proxy.cut();
        Ok(())
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        self.proxy.refuse();
        self.proxy.cut();
        Ok(())
    }

    async fn bring_up(&self) -> Result<(), BoxError> {
        Ok(self.proxy.accept()?)
    }

    async fn restart(&self) -> Result<(), BoxError> {
        self.server.control(|node| node.stop().and_then(|()| node.start_again())).await
    }

    async fn stall(&self) -> Result<(), BoxError> {
        self.proxy.blackhole();
        Ok(())
    }

    async fn go_on(&self) -> Result<(), BoxError> {
        self.proxy.end_blackhole();
        Ok(())
    }

    async fn remove(&self, part: Part, subscription: &Subscription) -> Result<(), BoxError> {
        let (_connection, channel) = self.admin_channel().await?;
        let source = subscription.source.as_str();
        match part {
            Part::Source => {
                channel.queue_delete(source.into(), QueueDeleteOptions::default()).await?;
            }
            Part::DeadLetter => {
                let dead = format!("{source}.{}.dead", subscription.consumer);
                channel.queue_delete(dead.as_str().into(), QueueDeleteOptions::default()).await?;
            }
            Part::Route => {
                for route in &subscription.bindings {
                    let (from, key) = (route.from.as_str().into(), route.key.as_str().into());
                    channel.queue_unbind(source.into(), from, key, FieldTable::default()).await?;
                }
            }
        }
        Ok(())
    }

    async fn occupy(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let (_connection, channel) = self.admin_channel().await?;
        let mut arguments = FieldTable::default();
        arguments.insert("x-max-length".into(), AMQPValue::LongInt(1000));
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        let dead = format!("{}.{}.dead", subscription.source, subscription.consumer);
        channel.queue_declare(dead.into(), options, arguments).await?;
        Ok(())
    }

    async fn limit(&self, subscription: &Subscription) -> Result<(), BoxError> {
        self.set_policy(subscription.source.clone(), "max-length", 1000).await
    }

    fn reorders_at_delivery_limit(&self) -> bool {
        self.queue_type == QueueType::Quorum
    }

    async fn limit_deliveries(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let dead = format!("{}.{}.dead", subscription.source, subscription.consumer);
        if self.queue_type == QueueType::Quorum {
            self.set_policy(subscription.source.clone(), "delivery-limit", 2).await?;
        }
        self.set_policy(dead, "delivery-limit", 2).await
    }
}

fn as_received(value: HeaderValue) -> HeaderValue {
    match value {
        HeaderValue::ShortText(text) => HeaderValue::text(text),
        HeaderValue::List(values) => HeaderValue::List(values.into_iter().map(as_received).collect()),
        HeaderValue::Table(table) => {
            HeaderValue::Table(table.into_iter().map(|(name, value)| (name, as_received(value))).collect())
        }
        value => value,
    }
}
