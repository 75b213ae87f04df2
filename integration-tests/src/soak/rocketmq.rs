//! RocketMQ: three consumers of a NORMAL topic, with the shortest invisible time and without a name server.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use aftercommit_conformance::proxy::Proxy;
use aftercommit_core::{Broker, Destination, Publisher, Subscription};
use aftercommit_inbox::letters::{DeadLetters, Filter};
use async_trait::async_trait;
use futures_util::future::join_all;
use xtask::services::rocketmq::{Depth, Node};

use super::chaos::Fault;
use super::consumer::PUBLISH_WITHIN;
use super::servers::Server;
use super::subject::{FaultSchedule, Member, Pace, Subject};
use super::{CONSUMER, load};
use crate::node::{self, Private};
use crate::products::connect_with;

const TOPIC: &str = "orders";

const SMALL: [Fault; 9] = [
    Fault::Kill,
    Fault::Kill,
    Fault::Freeze,
    Fault::LongFreeze,
    Fault::JoinOrLeave,
    Fault::CutBroker,
    Fault::CutPostgres,
    Fault::EndBackends,
    Fault::Stall,
];
const LARGE: [Fault; 3] = [Fault::KillBroker, Fault::KillPostgres, Fault::Outage];

struct RocketMqServer {
    node: Private<Node>,
    proxy: Proxy,
}

pub(super) struct RocketMq {
    server: Arc<RocketMqServer>,
    broker: Arc<dyn Broker>,
    publisher: Box<dyn Publisher>,
    subscription: Subscription,
}

impl RocketMq {
    pub(super) async fn start() -> Self {
        // RocketMQ's default, because recovery after a kill starts from this checkpoint.
        let node = node::rocketmq("timerFlushIntervalMs=1000").await;
        let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, node.port()))).expect("a free port");
        let broker = connect_with(&node.url(), PUBLISH_WITHIN).await.expect("a running node");
        let subscription = Subscription::new(CONSUMER, TOPIC).expect("valid names");
        broker.declare(&subscription).await.expect("new topics");
        let publisher = broker.publisher().await.expect("a publisher");
        Self { server: Arc::new(RocketMqServer { node, proxy }), broker, publisher, subscription }
    }
}

#[async_trait]
impl Server for RocketMqServer {
    fn proxies(&self) -> Vec<&Proxy> {
        vec![&self.proxy]
    }

    async fn stop(&self) {
        self.node.call(|node| node.stop()).await;
    }

    async fn kill(&self) {
        self.node.call(|node| node.kill()).await;
    }

    async fn start_again(&self) {
        self.node.call(|node| node.start_again()).await;
    }
}

#[async_trait]
impl Subject for RocketMq {
    fn schedule(&self) -> FaultSchedule {
        FaultSchedule {
            small: &SMALL,
            large: &LARGE,
            large_interval: 8000..16_000,
            frozen: 200..4000,
            small_interval: 500..2500,
        }
    }

    fn server(&self) -> Arc<dyn Server> {
        Arc::clone(&self.server) as _
    }

    fn members(&self) -> Vec<Member> {
        let url = format!(
            "rocketmq://{}?invisible_time=10000&accept_start_position=true",
            self.server.proxy.addr()
        );
        vec![Member { url, source: TOPIC.to_owned() }; 3]
    }

    fn pace(&self) -> Pace {
        Pace { batch: 40, max_backlog: 6000 }
    }

    async fn publish(&self, numbers: Range<usize>) {
        join_all(numbers.map(|number| load::send(&*self.publisher, Destination::new(TOPIC), number))).await;
    }

    async fn is_drained(&self) -> Result<(), String> {
        match self
            .server
            .node
            .call(|node| node.operator().depth(TOPIC, &format!("{TOPIC}--{CONSUMER}")))
            .await
        {
            Depth { ready: 0, unsettled: 0, .. } => Ok(()),
            left => Err(format!("{left:?}")),
        }
    }

    async fn dead_letters(&self) -> Vec<(String, BTreeSet<String>)> {
        let dead_letters = DeadLetters::new(Arc::clone(&self.broker), self.subscription.clone());
        let (mut taking, mut ids) =
            (dead_letters.take(&Filter::new()).await.expect("the dead letters"), BTreeSet::new());
        while let Some(taken) = taking.next().await.expect("a dead letter") {
            ids.extend(taken.letter.message_id.as_ref().map(ToString::to_string));
            taken.discard().await.expect("a confirmed acknowledgement");
        }
        vec![(self.broker.dead_letter(&self.subscription).name, ids)]
    }
}
