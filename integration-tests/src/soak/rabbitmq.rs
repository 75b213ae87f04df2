//! RabbitMQ: one consumer on two queues. Each batch of ids goes to the first in order and to the second in reverse, so
//! that concurrent transactions claim the same ids in opposite orders.

pub(super) mod server;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{Destination, Publisher};
use aftercommit_rabbitmq::Config;
use async_trait::async_trait;
use futures_util::future::join_all;
use tokio::sync::OnceCell;
use xtask::services::postgres::Shutdown;

use super::chaos::Fault;
use super::servers::Server;
use super::subject::{FaultSchedule, Member, Pace, Subject};
use super::{CONSUMER, dead_letters, load};
use crate::queue::Queue;
use server::RabbitMqServer;

/// Ids come in order on the first, in reverse on the second.
const QUEUES: [&str; 2] = ["soak.forwards", "soak.backwards"];
/// Consumers per queue.
const EACH: usize = 2;

const SMALL: [Fault; 10] = [
    Fault::Kill,
    Fault::Kill,
    Fault::Kill,
    Fault::Freeze,
    Fault::Freeze,
    Fault::CutBroker,
    Fault::CutBroker,
    Fault::CutPostgres,
    Fault::EndBackends,
    Fault::Stall,
];
const LARGE: [Fault; 5] = [
    Fault::StopPostgres(Shutdown::Fast),
    Fault::StopPostgres(Shutdown::Immediate),
    Fault::KillPostgres,
    Fault::StopBroker,
    Fault::KillBroker,
];

pub(super) struct RabbitMq {
    server: Arc<RabbitMqServer>,
    queues: [Queue; 2],
    publisher: OnceCell<Box<dyn Publisher>>,
}

impl RabbitMq {
    pub(super) async fn start() -> Self {
        let server = Arc::new(RabbitMqServer::start().await);
        let url = server.node.amqp_url();
        let queues = [Queue::on(&url, CONSUMER, QUEUES[0]).await, Queue::on(&url, CONSUMER, QUEUES[1]).await];
        Self { server, queues, publisher: OnceCell::new() }
    }

    async fn publisher(&self) -> &dyn Publisher {
        let open = || async {
            let config = Config::new(&self.server.url()).expect("a RabbitMQ URL");
            // Shorter than the default, because publishes are retried and faults are frequent.
            let config = config.with_publish_deadline(Duration::from_secs(3)).expect("non-zero");
            loop {
                let Ok(broker) = aftercommit_rabbitmq::connect(config.clone()).await else { continue };
                if let Ok(publisher) = broker.publisher().await {
                    return publisher;
                }
            }
        };
        &**self.publisher.get_or_init(open).await
    }
}

#[async_trait]
impl Subject for RabbitMq {
    fn schedule(&self) -> FaultSchedule {
        FaultSchedule {
            small: &SMALL,
            large: &LARGE,
            large_interval: 2000..8000,
            frozen: 200..4000,
            small_interval: 100..1200,
        }
    }

    fn server(&self) -> Arc<dyn Server> {
        Arc::clone(&self.server) as _
    }

    fn members(&self) -> Vec<Member> {
        let member = |queue: &str| Member { url: self.server.url(), source: queue.to_owned() };
        (0..EACH).flat_map(|_| QUEUES.map(member)).collect()
    }

    fn pace(&self) -> Pace {
        Pace { batch: 20, max_backlog: 2000 }
    }

    async fn publish(&self, numbers: Range<usize>) {
        let publisher = self.publisher().await;
        let forwards = numbers.clone().map(|number| send(publisher, QUEUES[0], number));
        let backwards = numbers.rev().map(|number| send(publisher, QUEUES[1], number));
        tokio::join!(join_all(forwards), join_all(backwards));
    }

    async fn is_drained(&self) -> Result<(), String> {
        for queue in QUEUES {
            self.server.node.check_empty(queue).await.map_err(|found| format!("{queue}: {found}"))?;
        }
        Ok(())
    }

    async fn dead_letters(&self) -> Vec<(String, BTreeSet<String>)> {
        let mut all = Vec::new();
        for queue in &self.queues {
            let name = queue.broker.dead_letter(&queue.subscription).routing_key;
            let depth = self.server.node.depth(&name).await.expect("a dead-letter queue");
            let depth = usize::try_from(depth).expect("a small count");
            all.push((name, dead_letters::read(&*queue.broker, &queue.subscription, depth).await));
        }
        all
    }
}

async fn send(publisher: &dyn Publisher, queue: &str, number: usize) {
    load::send(publisher, Destination::new("").with_routing_key(queue), number).await;
}
