//! Commands that hand over to a program of the workspace.

use std::path::PathBuf;
use std::process::Command;

use test_servers::Result;

use super::cargo::{cargo, root, succeeds};
use super::servers;

/// `cargo xtask bench [ARGS...]`
pub(crate) fn bench(args: &[String]) -> Result<bool> {
    let Some(programs) = build_release()? else { return Ok(false) };
    let mut bench = Command::new(programs.join("aftercommit-bench"));
    let needs_only_postgres = args.first().is_some_and(|subject| subject == "pgqueue");
    if needs_only_postgres {
        bench.envs(servers::start_named(&["postgres".to_owned()])?);
    } else {
        servers::provide(&mut bench)?;
    }
    succeeds(bench.args(args).current_dir(root()))
}

/// Builds the programs that the benchmarks run, and returns their folder; `None` if the build fails.
pub(crate) fn build_release() -> Result<Option<PathBuf>> {
    // One build for both programs, so that they share their dependencies. `cargo run` takes only one package.
    let mut build =
        cargo(&["build", "--release", "--package", "aftercommit-bench", "--package", "aftercommit-cli"]);
    let features = super::brokers::BROKERS.iter().map(|broker| broker.name).chain(["postgres", "mysql"]);
    let is_built = succeeds(build.args(["--features", &Vec::from_iter(features).join(",")]))?;
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Ok(is_built.then(|| root().join(target).join("release")))
}

/// `cargo xtask simulate [--seed N,... [--trace] | --seeds N [--from N] | --quick]`
pub(crate) fn simulate(args: &[String]) -> Result<bool> {
    let run = ["run", "--profile", "simulation", "--package", "aftercommit-simulation", "--"];
    succeeds(cargo(&run).args(args))
}

/// `cargo xtask soak [--product rabbitmq|kafka|pulsar|rocketmq] [--minutes N] [--messages N] [--seed S]`, on servers of its own.
/// `cargo xtask soak --services [--product rabbitmq|kafka] [--minutes N] [--orders N] [--seed S]`, the same.
/// `cargo xtask soak --outage [--product NAME]`, with databases of its own and, for one part, the brokers that tests share.
pub(crate) fn soak(args: &[String]) -> Result<bool> {
    let mut cargo = cargo(&["run", "--package", "aftercommit-end-to-end", "--bin", "soak", "--"]);
    if args.first().is_some_and(|arg| arg == "--outage") {
        servers::provide(&mut cargo)?;
    }
    succeeds(cargo.args(args))
}
