//! The RocketMQ fixture: each test's topics on a private node, reached through a TCP proxy.

pub mod classic;
mod server;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aftercommit_conformance::broker::{Ability, BrokerFixture, BrokerSandbox, Depth, Part, as_text};
use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{
    BoxError, Broker, Destination, HeaderValue, Headers, Hint, Message, Settlement, Subscription,
};
use aftercommit_rocketmq::Config;
use aftercommit_rocketmq::driver::Names;
use async_trait::async_trait;
use test_servers::services::rocketmq::Node;
use time::format_description::well_known::Rfc3339;

use self::server::{CLUSTER_MODE, LOCAL_MODE, Server};
use crate::message::set_envelope_headers;

/// RocketMQ's minimum. Tests wait for it after each simulated crash.
const INVISIBLE_TIME: Duration = Duration::from_secs(10);
/// Long enough for a busy broker.
const DEADLINE: Duration = Duration::from_secs(60);
/// For tests whose publishes get no response and wait for the whole deadline.
const SHORT_DEADLINE: Duration = Duration::from_secs(10);

/// Uses one node for all tests of the process.
#[derive(Debug, Default)]
pub struct Fixture {
    /// Whether topics are FIFO and groups are orderly.
    pub is_fifo: bool,
    /// Whether RocketMQ's proxy runs in cluster mode.
    pub is_cluster_mode: bool,
}

#[async_trait]
impl BrokerFixture for Fixture {
    fn product(&self) -> &'static str {
        "rocketmq"
    }

    async fn sandbox(&self, _test: &str, needs: &[Ability]) -> Result<Arc<dyn BrokerSandbox>, BoxError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let nodes = if self.is_cluster_mode { &CLUSTER_MODE } else { &LOCAL_MODE };
        let server = nodes.shared().await?;
        let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, server.port())))?;
        let deadline = if Ability::silence_publishes(needs) { SHORT_DEADLINE } else { DEADLINE };
        let config = Config::new(&format!(
            "rocketmq://{}?nameserver=127.0.0.1:{}",
            proxy.addr(),
            server.name_server_port()
        ))?
        .with_fifo(self.is_fifo)
        .with_queues(if self.is_fifo { 3 } else { 1 })?
        .with_invisible_time(INVISIBLE_TIME)?
        .with_connect_timeout(DEADLINE)?
        .with_request_timeout(DEADLINE)?
        .with_publish_deadline(deadline)?;
        let name = format!("suite{}", NEXT.fetch_add(1, Ordering::Relaxed));
        Ok(Arc::new(RocketMqSandbox { server, proxy, config, name, deadline, is_fifo: self.is_fifo }))
    }

    fn absent(&self) -> Vec<(Ability, &'static str)> {
        let mut absent = vec![
            (Ability::Unroutable, "publishers write to the topic directly"),
            (Ability::RemovedRoute, "the broker has no routing"),
            (Ability::RepeatedHeaders, "properties are a map"),
            (Ability::Full, "a topic has no size limit"),
            (Ability::DroppingLimit, "retention is a setting of the whole broker, tested separately"),
        ];
        if !self.is_fifo {
            absent.push((Ability::Order, "only a FIFO topic is ordered"));
        }
        absent
    }
}

struct RocketMqSandbox {
    server: Arc<Server>,
    proxy: Proxy,
    config: Config,
    name: String,
    deadline: Duration,
    is_fifo: bool,
}

impl RocketMqSandbox {
    async fn mqadmin(&self, command: String) -> Result<(), BoxError> {
        self.server.control(move |node| node.operator().mqadmin(&command)).await
    }
}

#[async_trait]
impl BrokerSandbox for RocketMqSandbox {
    async fn connect(&self) -> Result<Arc<dyn Broker>, BoxError> {
        Ok(aftercommit_rocketmq::connect(self.config.clone()).await?)
    }

    fn settlement(&self) -> Settlement {
        if self.is_fifo { Settlement::UpTo } else { Settlement::Each }
    }

    fn requires_keys(&self) -> bool {
        self.is_fifo
    }

    fn hint(&self) -> Hint {
        if self.is_fifo { Hint::FirstTime } else { Hint::Always }
    }

    fn subscription(&self, consumer: &str, topic: &str) -> Result<Subscription, BoxError> {
        Ok(Subscription::new(consumer, self.destination(topic).name)?)
    }

    fn destination(&self, topic: &str) -> Destination {
        Destination::new(format!("{}.{topic}", self.name))
    }

    /// Includes what is due in the retry topic.
    async fn depth(&self, subscription: &Subscription) -> Result<Depth, BoxError> {
        // The crash-point tests ask for the depth of a retry tier.
        if subscription.source.ends_with(".retry") {
            let name = subscription.source.replace('.', "--");
            let tier = self.server.control(move |node| node.operator().depth(&name, &name)).await?;
            return Ok(Depth { ready: tier.ready + tier.delayed, unsettled: tier.unsettled });
        }
        let Names { source, retry, .. } = Names::new(&self.config, subscription)?;
        if !subscription.has_failures_at_broker() {
            let depth =
                self.server.control(move |node| node.operator().depth(&source.topic, &source.group)).await?;
            return Ok(Depth { ready: depth.ready, unsettled: depth.unsettled });
        }
        let both = move |node: &Node| {
            let [source, retry] = [source, retry].map(|it| node.operator().depth(&it.topic, &it.group));
            let (source, retry) = (source?, retry?);
            Ok(Depth { ready: source.ready + retry.ready, unsettled: source.unsettled + retry.unsettled })
        };
        self.server.control(both).await
    }

    /// Just under one poll. A longer wait would start another, and closing would then wait for that as well.
    fn quiet(&self) -> Duration {
        Duration::from_millis(900)
    }

    fn publish_deadline(&self) -> Duration {
        self.deadline
    }

    /// Headers become text, one per name, and null becomes empty. Envelope fields are carried as properties.
    fn expected(&self, sent: &Message) -> Message {
        let mut expected = sent.clone();
        for (name, value) in sent.headers.clone() {
            expected.headers.set(name, if value == HeaderValue::Null { "".into() } else { as_text(value) });
        }
        let occurred_at = sent.occurred_at.map(|at| at.format(&Rfc3339).unwrap());
        set_envelope_headers(&mut expected.headers, sent, occurred_at.as_deref());
        expected
    }

    fn native(&self) -> Headers {
        let mut native = Headers::new();
        native.append("content_type", HeaderValue::ShortText("application/json".into()));
        native.append("keys", "order-7 customer-1");
        native.append("trace_context", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
        native
    }

    fn too_large(&self) -> usize {
        (4 << 20) + 1
    }

    async fn cut(&self) -> Result<(), BoxError> {
        self.proxy.cut();
        Ok(())
    }

    /// A receipt handle outlives its connection, so the outage must outlast the invisible time.
    async fn lose(&self) -> Result<(), BoxError> {
        self.take_down().await?;
        self.pass(INVISIBLE_TIME + Duration::from_secs(1)).await;
        self.bring_up().await
    }

    async fn take_down(&self) -> Result<(), BoxError> {
        self.proxy.refuse();
        self.cut().await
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
        let Names { source, dead, .. } = Names::new(&self.config, subscription)?;
        let topic = match part {
            Part::Source => source.topic,
            Part::DeadLetter => dead.topic,
            Part::Route => return Err("RocketMQ has no routes".into()),
        };
        self.server.control(move |node| node.operator().delete_topic(&topic)).await
    }

    /// A source of any type is accepted, so the conflict is in the retry topic.
    async fn occupy(&self, subscription: &Subscription) -> Result<(), BoxError> {
        let topic = Names::new(&self.config, subscription)?.retry.topic;
        self.mqadmin(format!("updateTopic -c DefaultCluster -t {topic} -a +message.type=NORMAL")).await
    }

    /// The startup check refuses such a limit for an orderly group.
    async fn limit_deliveries(&self, subscription: &Subscription) -> Result<(), BoxError> {
        for it in Names::new(&self.config, subscription)?.all().into_iter().skip(usize::from(self.is_fifo)) {
            self.mqadmin(format!("updateSubGroup -c DefaultCluster -g {} -r 2", it.group)).await?;
        }
        Ok(())
    }
}
