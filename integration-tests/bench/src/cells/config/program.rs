//! `aftercommit consume` as a child process.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::plain::{CONSUMER, group};
use crate::target::Product;

/// A running `aftercommit consume`. Dropping it kills the process.
pub(crate) struct Program {
    child: Child,
    _config: NamedTempFile,
}

impl Program {
    /// `settings` are further lines of its config file.
    pub(crate) fn spawn(Fixture { target, name, .. }: &Fixture, settings: &str) -> Result<Self> {
        let mut config = NamedTempFile::new()?;
        write!(
            config,
            r#"consumer = "{CONSUMER}"
            source = "{name}"
            retry = ["1s", "1s", "1s"]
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
        Ok(Self { child: command.stdin(Stdio::null()).spawn()?, _config: config })
    }

    pub(crate) fn check_running(&mut self) -> Result<()> {
        let ended = self.child.try_wait()?;
        ended
            .map_or(Ok(()), |status| Err(Error::new(format!("`aftercommit consume` ended early ({status})"))))
    }

    pub(crate) fn shut_down(mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = tokio::task::block_in_place(|| self.child.wait())?;
        if status.success() {
            Ok(())
        } else {
            Err(Error::new(format!("`aftercommit consume` failed ({status})")))
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // These fail only if the process no longer exists.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
