//! RocketMQ: three consumers of a NORMAL topic, with the shortest invisible time and without a name server.

use std::ops::Range;

use aftercommit_core::{Destination, Publisher};
use async_trait::async_trait;
use futures_util::future::join_all;

use super::{Profile, Subject};
use crate::driver::chaos::Fault::{Freeze, JoinOrLeave, Kill, KillBroker, KillPostgres, LongFreeze, Outage};
use crate::driver::chaos::{FaultSchedule, NETWORK};
use crate::driver::servers::Servers;
use crate::load;

pub(super) const TOPIC: &str = "orders";

struct RocketMq(Box<dyn Publisher>);

pub(super) async fn profile(servers: &Servers) -> Profile {
    let subject = Box::new(RocketMq(servers.client.publisher().await.expect("a publisher")));
    let proxy = servers.broker.proxies[0].addr();
    let url = format!("rocketmq://{proxy}?invisible_time=10000&accept_start_position=true");
    let schedule = FaultSchedule {
        small: [&[Kill, Kill, Freeze, LongFreeze, JoinOrLeave][..], &NETWORK].concat(),
        large: vec![KillBroker, KillPostgres, Outage],
        large_interval: 8000..16_000,
        frozen: 200..4000,
        small_interval: 500..2500,
    };
    Profile { subject, members: vec![url; 3], schedule, batch: 40, max_backlog: 6000 }
}

#[async_trait]
impl Subject for RocketMq {
    async fn publish(&self, numbers: Range<usize>) {
        join_all(numbers.map(|number| load::send(&*self.0, Destination::new(TOPIC), number))).await;
    }
}
