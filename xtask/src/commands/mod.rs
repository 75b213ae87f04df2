//! The commands of `cargo xtask`, a file each.

mod book;
mod brokers;
mod cargo;
mod ci;
mod direction;
mod environment;
mod facade;
mod failures;
mod help;
mod lints;
mod matrix;
mod metadata;
mod node_checks;
mod python_checks;
mod run;
mod script_bench;
mod servers;
mod setup;
mod testing;
mod totals;

use test_servers::Result;

/// Runs the command; returns whether it succeeded.
pub(crate) fn dispatch(args: &[String]) -> Result<bool> {
    let (command, rest) = args.split_first().map_or(("help", args), |(c, rest)| (c.as_str(), rest));
    match command {
        "setup" => setup::run(rest),
        "services" => servers::run(rest),
        "test" => testing::run(rest),
        "shards" => Ok(testing::print_shards()),
        "ci" => ci::run(rest),
        "bench" => match rest.first().map(String::as_str) {
            Some("mirror") => script_bench::mirror(&rest[1..]),
            Some("packages") => script_bench::packages(&rest[1..]),
            Some("router") => script_bench::router(&rest[1..]),
            Some("verify") => script_bench::verify(&rest[1..]),
            _ => run::bench(rest),
        },
        "book" => book::run(rest),
        "matrix" => matrix::run(rest),
        "simulate" => run::simulate(rest),
        "soak" => run::soak(rest),
        "help" | "--help" | "-h" => Ok(help::print()),
        unknown => {
            Err(test_servers::Error::new(format!("unknown command {unknown}: see `cargo xtask --help`")))
        }
    }
}
