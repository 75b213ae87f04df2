//! A consumer in a child process, so that it can be killed or measured.

use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::sync::oneshot;
use tokio::task::block_in_place;

use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::plain::{CONSUMER, group};
use crate::target::{Product, Target};
use crate::{app, process};

/// The child's first argument.
pub(crate) const COMMAND: &str = "consume";

/// Recovery costs grow with the partitions. The session timeout is the lowest that a default broker accepts.
pub(crate) const KAFKA_QUERY: &str = "partitions=100&session_timeout=6000";

/// What the child's handler does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Work {
    /// Inserts one row.
    Insert,
    /// Waits 20 ms for each megabyte of the body.
    Wait,
    /// Decodes a JSON order and inserts one row.
    Order,
}

/// The parent's handle. Dropping it kills the child with SIGKILL.
pub(crate) struct ChildConsumer {
    child: Child,
    _config: Option<NamedTempFile>,
}

impl ChildConsumer {
    /// Executes this program again, to [`consume`].
    pub(crate) fn spawn(fixture: &Fixture, work: Work) -> Result<Self> {
        let work = match work {
            Work::Insert => "insert",
            Work::Wait => "wait",
            Work::Order => "order",
        };
        let mut command = Command::new(std::env::current_exe()?);
        command.args([COMMAND, fixture.target.product.name(), &fixture.name, work]);
        Ok(Self { child: command.stdin(Stdio::piped()).spawn()?, _config: None })
    }

    /// Runs `aftercommit consume`. `settings` are further lines of its config file.
    pub(crate) fn spawn_cli(Fixture { target, name, .. }: &Fixture, settings: &str) -> Result<Self> {
        let mut config = NamedTempFile::new()?;
        write!(
            config,
            r#"consumer = "{CONSUMER}"
            source = "{name}"
            retry = ["1s", "1s", "1s"]
            circuit_breaker = false
            {settings}"#
        )?;
        let broker = match target.product {
            Product::Kafka => format!("{}&group={}", target.broker_url(), group(name)),
            Product::RabbitMq | Product::Pulsar | Product::RocketMq | Product::Postgres => {
                target.broker_url()
            }
        };
        // `cargo xtask bench` builds it next to this program.
        let mut command = Command::new(std::env::current_exe()?.with_file_name("aftercommit"));
        command
            .args(["consume", "--schema", name, "--config"])
            .arg(config.path())
            .env("AFTERCOMMIT_DATABASE_URL", target.measured_url()?)
            .env("AFTERCOMMIT_BROKER_URL", broker);
        Ok(Self { child: command.stdin(Stdio::null()).spawn()?, _config: Some(config) })
    }

    /// Its highest resident memory so far, in MiB.
    pub(crate) fn peak_memory(&self) -> Result<f64> {
        process::peak_memory(self.child.id())
    }

    pub(crate) fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => Err(Error::new(format!("the consumer process ended early ({status})"))),
        }
    }

    /// Shuts down gracefully, so that Kafka's group can be deleted without waiting for a session timeout.
    pub(crate) fn shut_down(mut self) -> Result<()> {
        // This program stops when its input closes, and the CLI on a signal.
        match self.child.stdin.take() {
            Some(input) => drop(input),
            None => kill_process(Pid::from_child(&self.child), Signal::TERM)?,
        }
        let status = block_in_place(|| self.child.wait())?;
        if !status.success() {
            return Err(Error::new(format!("the consumer process failed to shut down ({status})")));
        }
        Ok(())
    }
}

impl Drop for ChildConsumer {
    fn drop(&mut self) {
        // These fail only if the process no longer exists.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Consumes with default settings until standard input closes, which it also does if the parent dies.
///
/// # Errors
/// When the consumer fails to start, run or shut down.
///
/// # Cancel safety
/// Dropping the future begins a graceful shutdown in the background.
pub(crate) async fn consume(broker: Product, queue: &str, work: Work) -> Result<()> {
    let mut target = Target::from_env(broker, 0)?.with_query(Product::Kafka, KAFKA_QUERY);
    // The parent finds this process's sessions by that name.
    target.postgres = target.postgres.application_name(queue);
    let (close, closed) = oneshot::channel();
    // Not `spawn_blocking`: after an error the runtime would wait for the read.
    std::thread::Builder::new().spawn(move || close.send(io::copy(&mut io::stdin(), &mut io::sink())))?;
    let store = app::store(&target, queue, app::DEFAULT_POOL_LANES).await?;
    let consumer = match work {
        Work::Insert => app::inserting(store),
        Work::Wait => app::waiting(store),
        Work::Order => app::ordering(store),
    };
    let broker = app::broker(&target, queue).await?;
    Ok(app::bare(consumer).run(broker, app::subscription(queue)?, async { drop(closed.await) }).await?)
}
