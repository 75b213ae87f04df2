//! RabbitMQ: one consumer on two queues. Each batch of ids goes to the first in order and to the second in reverse, so
//! that concurrent transactions claim the same ids in opposite orders.

use std::ops::Range;
use std::time::Duration;

use aftercommit_core::{Destination, Publisher};
use aftercommit_rabbitmq::Config;
use async_trait::async_trait;
use futures_util::future::join_all;
use test_servers::services::postgres::Shutdown::{Fast, Immediate};

use super::{Profile, Subject};
use crate::driver::chaos::Fault::{
    CutBroker, Freeze, Kill, KillBroker, KillPostgres, StopBroker, StopPostgres,
};
use crate::driver::chaos::{FaultSchedule, NETWORK};
use crate::driver::servers::Servers;
use crate::load;

pub(super) const QUEUES: [&str; 2] = ["soak.forwards", "soak.backwards"];

struct RabbitMq(Box<dyn Publisher>);

pub(super) async fn profile(servers: &Servers) -> Profile {
    let url = &servers.broker.proxied_url;
    // Shorter than the default, because publishes are retried and faults are frequent.
    let config = Config::new(url).and_then(|config| config.with_publish_deadline(Duration::from_secs(3)));
    let client = aftercommit_rabbitmq::connect(config.expect("a URL")).await.expect("a running broker");
    let subject = Box::new(RabbitMq(client.publisher().await.expect("a publisher")));
    let schedule = FaultSchedule {
        small: [&[Kill; 3][..], &[Freeze; 2], &[CutBroker], &NETWORK].concat(),
        large: vec![StopPostgres(Fast), StopPostgres(Immediate), KillPostgres, StopBroker, KillBroker],
        large_interval: 2000..8000,
        frozen: 200..4000,
        small_interval: 100..1200,
    };
    Profile { subject, members: vec![url.clone(); 2 * QUEUES.len()], schedule, batch: 20, max_backlog: 2000 }
}

#[async_trait]
impl Subject for RabbitMq {
    async fn publish(&self, numbers: Range<usize>) {
        let send = |queue: usize, number| {
            load::send(&*self.0, Destination::new("").with_routing_key(QUEUES[queue]), number)
        };
        let forwards = join_all(numbers.clone().map(|number| send(0, number)));
        let backwards = join_all(numbers.rev().map(|number| send(1, number)));
        tokio::join!(forwards, backwards);
    }
}
