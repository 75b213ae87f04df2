//! Minutes of random kills and outages under load.
//!
//! Consumer processes handle a stream of messages, through one proxy to the broker and another to PostgreSQL. Meanwhile
//! processes are killed and frozen, connections cut, and servers restarted and killed. After draining, every published
//! id must have exactly one effect or be a dead letter. Each broker's module adds its own guarantees.
//!
//! The seed determines the sequence of faults, but not their timing relative to the consumers.

mod chaos;
mod checks;
pub mod consumer;
mod dead_letters;
mod environment;
mod fleet;
mod foreign;
mod kafka;
mod load;
pub mod operations;
mod process;
mod pulsar;
mod rabbitmq;
mod rocketmq;
mod servers;
pub mod services;
mod subject;
mod verdict;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use chaos::Chaos;
use environment::Environment;
use fleet::Fleet;
use load::Load;
use subject::Subject;

/// The consumer's name.
const CONSUMER: &str = "soak";
/// Only soaks of at least this length include faults that take a minute.
const LONG: Duration = Duration::from_secs(120);

/// The brokers that the soak supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    /// Queues with an acknowledgement for each message.
    RabbitMq,
    /// Partitions with one committed offset each.
    Kafka,
    /// Partitions of entries, each with an acknowledgement of its own, and an order by key.
    Pulsar,
    /// Messages that are invisible until they are acknowledged or their time ends.
    RocketMq,
}

impl Product {
    /// All brokers.
    pub const ALL: [Self; 4] = [Self::RabbitMq, Self::Kafka, Self::Pulsar, Self::RocketMq];

    /// Its name on a command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::RabbitMq => "rabbitmq",
            Self::Kafka => "kafka",
            Self::Pulsar => "pulsar",
            Self::RocketMq => "rocketmq",
        }
    }

    async fn start(self, plan: &Plan) -> Box<dyn Subject> {
        match self {
            Self::RabbitMq => Box::new(rabbitmq::RabbitMq::start().await),
            Self::Kafka => Box::new(kafka::Kafka::start(plan.seed).await),
            Self::Pulsar => Box::new(pulsar::Pulsar::start(plan.is_long()).await),
            Self::RocketMq => Box::new(rocketmq::RocketMq::start().await),
        }
    }
}

/// The parameters of a soak.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The broker to consume from.
    pub product: Product,
    /// The minimum duration of the faults, excluding start and drain. They also continue until each kind has occurred.
    pub faults: Duration,
    /// The minimum number of messages or orders.
    pub messages: usize,
    /// Determines the faults and some broker settings.
    pub seed: u64,
    /// The program whose modes are the processes: `consumer` and `service`.
    pub program: PathBuf,
}

impl Plan {
    /// Whether there is time for faults that take a minute.
    fn is_long(&self) -> bool {
        self.faults >= LONG
    }
}

/// Runs a soak, and panics if a guarantee is violated.
pub async fn run(plan: Plan) {
    println!("soak: {}, seed {}, faults for {:?}", plan.product.name(), plan.seed, plan.faults);
    let environment = Arc::new(Environment::start(plan.product.start(&plan)).await);
    let fleet = Arc::new(Fleet::start(&plan.program, environment.roles()));
    let load = Arc::new(Load::default());
    let (stop, unwatched) = (CancellationToken::new(), CancellationToken::new());

    let mut watching = tokio::spawn(watch(Arc::clone(&environment), unwatched.clone()));
    let publishing = tokio::spawn(load::publish(Arc::clone(&load), Arc::clone(&environment), stop.clone()));
    let (schedule, servers) = (environment.subject.schedule(), Arc::clone(&environment.servers));
    let chaos = Chaos::new(plan.seed, schedule, servers, Arc::clone(&fleet), stop.clone());
    let is_enough = || async {
        if publishing.is_finished() {
            // The publisher has failed; awaiting it below reports why.
            stop.cancel();
        }
        let applied = environment.applied().await;
        applied.into_iter().for_each(|count| load.record_applied(count));
        let applied = applied.map_or("?".to_owned(), |count| count.to_string());
        println!("soak: published {}, applied {applied}, {chaos}", load.published());
        load.published() >= plan.messages
    };
    tokio::select! {
        () = chaos.inject(plan.faults, is_enough) => {}
        seen = &mut watching => panic!("the watcher ended: {seen:?}"),
    }
    publishing.await.expect("the publisher task succeeds");
    println!("soak: faults end ({chaos}), {} published; draining", load.published());
    tokio::select! {
        () = verdict::check(&environment, &fleet, &load) => {}
        seen = &mut watching => panic!("the watcher ended: {seen:?}"),
    }
    unwatched.cancel();
    watching.await.expect("the watcher finds no violation");
}

async fn watch(environment: Arc<Environment>, unwatched: CancellationToken) {
    environment.subject.watch(&environment.db, unwatched).await;
}
