//! The program behind `cargo xtask soak`. See the library's `soak`, `soak::operations`, `soak::services` and `outage` modules.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use aftercommit_core::FailureStorage;
use aftercommit_integration_tests::soak::operations::DatabaseKind;
use aftercommit_integration_tests::soak::{self, Plan, Product, operations, services};
use aftercommit_integration_tests::{outage, products};
use clap::{CommandFactory as _, Parser};

const OUTAGE: Duration = Duration::from_secs(120);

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
    /// Use only this broker: rabbitmq, kafka, pulsar or rocketmq; with --outage also sqlqueue or rabbitmq_classic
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
        Some(("consumer", rest)) => return soak::consumer::main(rest).await,
        Some(("service", rest)) => return services::main(rest).await,
        Some((operations::instance::MODE, rest)) => return operations::instance::main(rest).await,
        Some(("outage-consumer", rest)) => return outage::consumer::main(rest).await,
        _ => {}
    }
    let args = Args::parse();
    match std::env::current_exe() {
        Ok(program) if args.outage => outages(&args, &program).await,
        Ok(program) if args.operations => operations_soaks(&args, &program).await,
        Ok(program) => soaks(&args, &program).await,
        Err(error) => {
            eprintln!("failed to locate this program: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn soaks(args: &Args, program: &Path) -> ExitCode {
    let (all, minutes, messages) = if args.services {
        (&services::PRODUCTS[..], 5.0, 20_000)
    } else {
        (&Product::ALL[..], 10.0, 50_000)
    };
    let messages = args.messages.or(args.orders).unwrap_or(if args.minutes.is_some() { 0 } else { messages });
    let (minutes, seed) = (args.minutes.unwrap_or(minutes), args.seed.unwrap_or_else(rand::random));
    for product in args.select(all, Product::name) {
        let faults = Duration::from_secs_f64(minutes * 60.0);
        let plan = Plan { product, faults, messages, seed, program: program.to_owned() };
        // A violated guarantee is a panic, which the task catches.
        let (replay_cmd, soak) = if args.services {
            (services::replay_cmd(&plan), tokio::spawn(services::run(plan)))
        } else {
            let name = product.name();
            let options = format!("--product {name} --minutes {minutes} --messages {messages} --seed {seed}");
            (format!("cargo xtask soak {options}"), tokio::spawn(soak::run(plan)))
        };
        if soak.await.is_err() {
            eprintln!("soak: FAILED; to repeat these faults, run: {replay_cmd}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

async fn operations_soaks(args: &Args, program: &Path) -> ExitCode {
    let count = args.seeds.unwrap_or(if args.seed.is_some() { 1 } else { 10 });
    let (failures, flag) = if args.stored_failures {
        (FailureStorage::Database, " --stored-failures")
    } else {
        (FailureStorage::Broker, "")
    };
    let database = args.database.unwrap_or(DatabaseKind::Postgres);
    let first = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let mut code = ExitCode::SUCCESS;
    for product in args.select(&Product::ALL, Product::name) {
        let seeds = (0..count).map(|offset| first.wrapping_add(offset));
        for seed in operations::run(product, database, failures, seeds, program.to_owned()).await {
            let (name, database) = (product.name(), database.name());
            eprintln!(
                "soak: FAILED; to repeat these steps, run: cargo xtask soak --operations{flag} --database {database} --product {name} --seed {seed}"
            );
            code = ExitCode::FAILURE;
        }
    }
    code
}

/// Runs all brokers concurrently, since they mostly wait.
async fn outages(args: &Args, program: &Path) -> ExitCode {
    let products = args.select(&products::ALL, products::Product::name);
    let of_database = products.iter().map(|product| {
        let plan = outage::Plan { product: *product, downtime: OUTAGE, program: program.to_owned() };
        (format!("database outage on {}", product.name()), tokio::spawn(outage::run(plan)))
    });
    let with_services =
        services::PRODUCTS.iter().filter(|with| products.iter().any(|one| one.name() == with.name()));
    let of_broker = with_services.map(|product| {
        let outage = services::outage::run(*product, OUTAGE, program.to_owned());
        (format!("broker outage on {}", product.name()), tokio::spawn(outage))
    });
    let running: Vec<_> = of_database.chain(of_broker).collect();
    let mut code = ExitCode::SUCCESS;
    for (what, outage) in running {
        if outage.await.is_err() {
            eprintln!("outage: FAILED: {what}");
            code = ExitCode::FAILURE;
        }
    }
    code
}
