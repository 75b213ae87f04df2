//! Provides the program and the servers for the benchmarks that are Python scripts.

use std::process::Command;

use test_servers::services::{connect, kafka, postgres};
use test_servers::{Error, Result, node, python};

use super::cargo::{root, succeeds};
use super::{run, servers};

const SCRIPTS: &str = "integration-tests/bench";
const PACKAGES: &[&str] = &["confluent-kafka[avro]==2.16.2", "psycopg[binary]==3.3.11"];

/// The heap, collector and compiler options of Kafka's connect-standalone.sh.
const JAVA: &[&str] = &[
    "-Xms256M",
    "-Xmx2G",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:MaxInlineLevel=15",
];

/// Logical decoding, with the buffers and the WAL size of the shared server, on which the other benchmarks run.
const OUTBOX_DATABASE: &str = "wal_level = logical\nshared_buffers = 256MB\nmax_wal_size = 2GB";

/// With these, the router publishes an event's key and payload unchanged, as the relay does.
const ROUTER_CONVERTERS: &str = "\
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=io.debezium.converters.BinaryDataConverter";

fn wants_help(args: &[String]) -> bool {
    args.iter().any(|arg| arg == "--help" || arg == "-h")
}

/// The command for a script, with the program that it measures. `None` if that failed to build.
fn script(name: &str, args: &[String]) -> Result<Option<Command>> {
    let mut script = python::with_packages(PACKAGES)?;
    script.arg(root().join(SCRIPTS).join(name)).args(args).env("PYTHONDONTWRITEBYTECODE", "1");
    if !wants_help(args) && !args.iter().any(|arg| arg.starts_with("--program")) {
        let Some(programs) = run::build_release()? else { return Ok(None) };
        script.arg("--program").arg(programs.join("aftercommit"));
    }
    Ok(Some(script))
}

/// `cargo xtask bench verify [--rows N] [--rounds N] [--program FILE]`
pub(crate) fn verify(args: &[String]) -> Result<bool> {
    let Some(mut script) = script("verify.py", args)? else { return Ok(false) };
    if !wants_help(args) {
        script.envs(servers::start_named(&["postgres".to_owned()])?).env("PSQL", postgres::psql()?);
    }
    succeeds(&mut script)
}

/// `cargo xtask bench packages [--messages N] [--rounds N] [--cells NAME,...] [--program FILE]`
pub(crate) fn packages(args: &[String]) -> Result<bool> {
    let Some(mut script) = script("packages.py", args)? else { return Ok(false) };
    if wants_help(args) {
        return succeeds(&mut script);
    }
    let parent =
        tempfile::tempdir().map_err(|error| Error::new(format!("failed to create a folder: {error}")))?;
    script.envs(servers::start_named(&["postgres".to_owned()])?);
    script.env("PACKAGE_PYTHON", python::for_package()?.get_program());
    script
        .env("PYTHON_PACKAGE", python::package_source())
        .env("NODE_PACKAGE", node::build_package(parent.path())?);
    succeeds(&mut script)
}

/// `cargo xtask bench mirror [--events N] [--partitions N] [--rounds N] [--program FILE] [--write FILE]`
pub(crate) fn mirror(args: &[String]) -> Result<bool> {
    let Some(mut script) = script("mirror.py", args)? else { return Ok(false) };
    if wants_help(args) {
        return succeeds(&mut script);
    }
    script.envs(servers::start_named(&["postgres", "kafka"].map(str::to_owned))?);

    println!("starting Kafka Connect; the first run downloads it");
    let bootstrap = kafka::bootstrap()?;
    let original = postgres::Node::start(postgres::NodeOptions { extra_config: "wal_level = logical" })?;
    // Two workers, so that the sink's memory excludes that of the source connector.
    let source = connect::Node::start(&bootstrap, connect::NodeOptions::default())?;
    // With the default interval, the first task would keep all partitions for three seconds.
    let extra_config = "consumer.heartbeat.interval.ms=200";
    let sink = connect::Node::start(&bootstrap, connect::NodeOptions { extra_config, java: Some(JAVA) })?;
    let pid = sink.pid().ok_or_else(|| Error::new("the worker of the JDBC sink exited after its start"))?;
    script.envs([
        ("BOOTSTRAP", bootstrap),
        ("ORIGINAL_URL", original.url()),
        ("SOURCE_WORKER_URL", source.url()),
        ("SINK_WORKER_URL", sink.url()),
        ("SINK_WORKER_PID", pid.to_string()),
    ]);
    succeeds(&mut script)
}

/// `cargo xtask bench router [--events N] [--rounds N] [--program FILE] [--write FILE]`
pub(crate) fn router(args: &[String]) -> Result<bool> {
    let Some(mut script) = script("router.py", args)? else { return Ok(false) };
    if wants_help(args) {
        return succeeds(&mut script);
    }
    script.envs(servers::start_named(&["kafka".to_owned()])?);

    println!("starting Kafka Connect; the first run downloads it");
    let bootstrap = kafka::bootstrap()?;
    let database = postgres::Node::start(postgres::NodeOptions { extra_config: OUTBOX_DATABASE })?;
    let options = connect::NodeOptions { extra_config: ROUTER_CONVERTERS, java: Some(JAVA) };
    let worker = connect::Node::start(&bootstrap, options)?;
    let pid = worker.pid().ok_or_else(|| Error::new("the worker of the router exited after its start"))?;
    script.envs([
        ("AFTERCOMMIT_POSTGRES_URL", database.url()),
        ("BOOTSTRAP", bootstrap),
        ("WORKER_URL", worker.url()),
        ("WORKER_PID", pid.to_string()),
    ]);
    succeeds(&mut script)
}
