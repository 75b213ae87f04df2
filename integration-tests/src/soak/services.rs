//! Two services that exchange events through minutes of random kills and outages.
//!
//! ```text
//! order service                                          inventory service
//! order + order.created ─► relay ─► order.events ─► inbox + decision + inventory.reserved | inventory.reservation-rejected
//! inbox + answer ◄─ inventory.events ◄─ relay ◄──────────────┘
//! ```
//!
//! Each database change is one transaction in that service's own schema. Every process is killed and frozen, and both
//! servers are restarted. At the end each order must have one decision and one answer, and all outboxes and queues must
//! be empty.
//!
//! A customer's events have a **sequence** and are published in that order. Kafka also delivers them in order; RabbitMQ
//! spreads them across the queue's consumers.

mod consumers;
mod environment;
mod events;
mod kafka;
pub mod outage;
mod producer;
mod rabbitmq;
mod relay;
mod topology;
mod verdict;

use std::process::ExitCode;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use xtask::services::postgres::Shutdown;

use super::chaos::{Chaos, Fault};
use super::fleet::Fleet;
use super::subject::FaultSchedule;
use super::{Plan, Product};
use crate::database::Database;
use environment::Environment;

/// The brokers that the services support.
pub const PRODUCTS: [Product; 2] = [Product::RabbitMq, Product::Kafka];

const SMALL: [Fault; 11] = [
    Fault::Kill,
    Fault::Kill,
    Fault::Kill,
    Fault::Kill,
    Fault::Kill,
    Fault::Freeze,
    Fault::Freeze,
    Fault::CutBroker,
    Fault::CutPostgres,
    Fault::EndBackends,
    Fault::Stall,
];
/// Short soaks use only the first [`SHORT`].
const LARGE: [Fault; 5] = [
    Fault::KillBroker,
    Fault::KillPostgres,
    Fault::StopBroker,
    Fault::StopPostgres(Shutdown::Immediate),
    Fault::LongFreeze,
];
const SHORT: usize = 4;

/// Some freezes are long enough to evict a member from its Kafka group.
fn schedule(is_long: bool) -> FaultSchedule {
    let (large, large_interval) =
        if is_long { (&LARGE[..], 6000..18_000) } else { (&LARGE[..SHORT], 4000..8000) };
    FaultSchedule { small: &SMALL, large, large_interval, frozen: 300..4500, small_interval: 100..1200 }
}

/// Runs the soak, and panics if a guarantee is violated.
pub async fn run(plan: Plan) {
    println!("soak: two services over {}, faults for {:?}", plan.product.name(), plan.faults);
    println!("soak: to repeat these faults, run: {}", replay_cmd(&plan));
    let environment = Arc::new(Environment::open(&plan).await);
    let fleet = Arc::new(Fleet::start(&plan.program, environment.roles()));
    environment.wait_for_answers(&fleet, 1).await;
    let (schedule, stop) = (schedule(plan.is_long()), CancellationToken::new());
    let chaos = Chaos::new(plan.seed, schedule, Arc::clone(&environment.servers), Arc::clone(&fleet), stop);
    let is_enough = || async {
        let counts = environment.counts().await;
        let seen = counts.map_or_else(|| "PostgreSQL is unavailable".to_owned(), |counts| counts.to_string());
        println!("soak: {seen}; {chaos}");
        counts.is_some_and(|counts| counts.orders >= plan.messages)
    };
    chaos.inject(plan.faults, is_enough).await;
    println!("soak: faults end ({chaos}); draining");
    verdict::check(&environment, &fleet).await;
}

/// The command that repeats this plan.
#[must_use]
pub fn replay_cmd(plan: &Plan) -> String {
    let (product, minutes) = (plan.product.name(), plan.faults.as_secs_f64() / 60.0);
    let (orders, seed) = (plan.messages, plan.seed);
    format!(
        "cargo xtask soak --services --product {product} --minutes {minutes} --orders {orders} --seed {seed}"
    )
}

/// One process of a service: `DATABASE-URL SCHEMA ROLE ARGUMENT`, as [`run`] starts it.
pub async fn main(args: &[String]) -> ExitCode {
    let [database, schema, role, argument] = args else { panic!("expected 4 arguments: {args:?}") };
    let db = Database::existing(database, schema);
    match role.as_str() {
        producer::ROLE => producer::main(&db, argument.parse().expect("a number")).await,
        relay::ROLE => relay::main(&db, argument).await,
        consumers::INVENTORY => consumers::inventory(&db, argument).await,
        consumers::ORDERS => consumers::orders(&db, argument).await,
        other => panic!("no such role: {other}"),
    }
}
