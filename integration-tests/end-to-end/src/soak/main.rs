//! The program behind `cargo xtask soak`. The [`driver`] runs four soaks: [`consumers`], [`operations`], [`outage`] and [`services`].
//!
//! Their tests run this program, so that the soaks are compiled once.
#![allow(clippy::expect_used, clippy::panic, reason = "a soak fails by panicking")]

mod checks;
mod consumers;
mod driver;
mod load;
mod operations;
mod outage;
mod services;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_end_to_end::{cpu, database, foreign, metrics, node, products, unique_suffix, until};
use clap::{CommandFactory as _, Parser};

use driver::Job;
use driver::broker::Product;
use driver::chaos::Plan;
use operations::{DatabaseKind, OrderedBroker};
use services::Faults;

/// The consumer's name.
const CONSUMER: &str = "soak";

/// Runs consumers under load through random kills and outages, on each broker in turn
#[derive(Parser)]
#[command(bin_name = "cargo xtask soak", args_override_self = true)]
struct Args {
    /// Run two services that send each other events (rabbitmq and kafka)
    #[arg(long)]
    services: bool,
    /// Stop the database for two minutes, and likewise the brokers that --services supports
    #[arg(long, conflicts_with_all = ["services", "minutes", "messages", "orders", "seed"])]
    outage: bool,
    /// With --outage: its minimum length in seconds (default: 120)
    #[arg(long, requires = "outage")]
    downtime: Option<u64>,
    /// With --outage: stop no broker
    #[arg(long, requires = "outage")]
    database_only: bool,
    /// Deploy, scale and kill instances that have default settings and a backlog, and kill their database
    #[arg(long, conflicts_with_all = ["services", "outage", "minutes", "messages", "orders"])]
    operations: bool,
    /// With --operations: keep failures in the database, and let some handlers fail and block their key
    #[arg(long, requires = "operations")]
    stored_failures: bool,
    /// With --operations: the database (default: postgres)
    #[arg(long, requires = "operations")]
    database: Option<DatabaseKind>,
    /// How many consecutive seeds to run with --operations (default: 10; with --seed 1)
    #[arg(long, requires = "operations", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Use only this broker: rabbitmq, kafka, pulsar or rocketmq; with --operations also pgqueue; with --outage also sqlqueue or rabbitmq_classic
    #[arg(long)]
    product: Option<String>,
    /// How long to inject faults (default: 10; with --services 5)
    #[arg(long, value_parser = positive)]
    minutes: Option<f64>,
    /// The minimum number of messages (default: 50000; with --minutes 0)
    #[arg(long, conflicts_with = "services")]
    messages: Option<usize>,
    /// The minimum number of orders (default: 20000; with --minutes 0)
    #[arg(long, requires = "services", conflicts_with = "messages")]
    orders: Option<usize>,
    /// Determines the sequence of faults (default: random)
    #[arg(long)]
    seed: Option<u64>,
}

fn positive(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|number| *number > 0.0).ok_or("expected a positive number")
}

impl Args {
    /// The brokers that `--product` selects. Exits if there are none.
    fn select<P: Copy>(&self, all: &[P], name: fn(P) -> &'static str) -> Vec<P> {
        let mut selected = all.to_vec();
        selected.retain(|product| self.product.as_deref().is_none_or(|wanted| wanted == name(*product)));
        if selected.is_empty() {
            let names = Vec::from_iter(all.iter().copied().map(name)).join(", ");
            Self::command()
                .error(clap::error::ErrorKind::InvalidValue, format!("--product must be one of {names}"))
                .exit();
        }
        selected
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    // The child processes of a soak are this program, with arguments of their own.
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        Some((consumers::consumer::MODE, rest)) => return consumers::consumer::main(rest).await,
        Some((services::MODE, rest)) => return services::main(rest).await,
        Some((operations::instance::MODE, rest)) => return operations::instance::main(rest).await,
        Some((outage::consumer::MODE, rest)) => return outage::consumer::main(rest).await,
        _ => {}
    }
    let args = Args::parse();
    let has_passed = if args.outage {
        outages(&args).await
    } else if args.operations {
        operations(&args).await
    } else {
        random_faults(&args).await
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn random_faults(args: &Args) -> bool {
    let (all, minutes, messages) = if args.services {
        (&services::PRODUCTS[..], 5.0, 20_000)
    } else {
        (&Product::ALL[..], 10.0, 50_000)
    };
    let messages = args.messages.or(args.orders).unwrap_or(if args.minutes.is_some() { 0 } else { messages });
    let (minutes, seed) = (args.minutes.unwrap_or(minutes), args.seed.unwrap_or_else(rand::random));
    for product in args.select(all, Product::name) {
        let plan = Plan { product, faults: Duration::from_secs_f64(minutes * 60.0), messages, seed };
        let name = product.name();
        let flags = format!("--product {name} --minutes {minutes} --seed {seed}");
        let job = if args.services {
            let start = move |driver| services::start(driver, product, Faults::Random(plan));
            Job::new(format!("services on {name}"), format!("--services {flags} --orders {messages}"), start)
        } else {
            let start = move |driver| consumers::start(driver, plan);
            Job::new(name.to_owned(), format!("{flags} --messages {messages}"), start)
        };
        if !driver::run(vec![job], 1).await {
            return false;
        }
    }
    true
}

async fn operations(args: &Args) -> bool {
    let count = args.seeds.unwrap_or(if args.seed.is_some() { 1 } else { 10 });
    let first = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let database = args.database.unwrap_or(DatabaseKind::Postgres);
    let storage = if args.stored_failures { " --stored-failures" } else { "" };
    let mut has_passed = true;
    for product in args.select(&[&Product::ALL[..], &[Product::PgQueue]].concat(), Product::name) {
        let broker = Arc::new(OrderedBroker::start(product, args.stored_failures).await);
        let jobs = (0..count).map(|offset| {
            let (seed, broker) = (first.wrapping_add(offset), Arc::clone(&broker));
            let start = move |driver| operations::start(driver, broker, database, seed);
            let (name, database) = (product.name(), database.name());
            let flags = format!("--operations{storage} --database {database} --product {name} --seed {seed}");
            Job::new(format!("{name} with {database}, seed {seed}"), flags, start)
        });
        has_passed &= driver::run(jobs.collect(), operations::CONCURRENT_SEEDS).await;
    }
    has_passed
}

/// Runs all brokers concurrently, since they mostly wait.
async fn outages(args: &Args) -> bool {
    let downtime = Duration::from_secs(args.downtime.unwrap_or(120));
    let mut jobs = Vec::new();
    for product in args.select(&products::ALL, products::Product::name) {
        let name = product.name();
        let flags = format!("--outage --product {name} --downtime {}", downtime.as_secs());
        let start = move |driver| outage::start(driver, product, downtime);
        jobs.push(Job::new(format!("database outage on {name}"), format!("{flags} --database-only"), start));
        if let Some(product) =
            services::PRODUCTS.into_iter().find(|it| it.name() == name && !args.database_only)
        {
            let start = move |driver| services::start(driver, product, Faults::BrokerOutage(downtime));
            jobs.push(Job::new(format!("broker outage on {name}"), flags, start));
        }
    }
    driver::run(jobs, usize::MAX).await
}
