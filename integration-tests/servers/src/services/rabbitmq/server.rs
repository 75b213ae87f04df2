use std::fs::{DirBuilder, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::{probe, program};
use crate::error::{Context, Result};
use crate::files::write;
use crate::ports::must_be_free;
use crate::process::{Process, detached, run, spawn};
use crate::services::{Identity, Server};
use crate::wait::{self, Progress};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ports {
    pub(crate) amqp: u16,
    pub(crate) management: u16,
    pub(crate) distribution: u16,
    pub(crate) epmd: u16,
}

/// One RabbitMQ node. It has its own epmd, which isolates it from other Erlang nodes on the machine.
#[derive(Debug)]
pub struct RabbitMqServer {
    pub(crate) folder: PathBuf,
    pub(crate) ports: Ports,
    /// Lines for rabbitmq.conf that override the defaults.
    pub(crate) config: String,
    /// The folder of the node whose epmd this one uses, if not its own: the nodes of a cluster share one.
    pub(crate) epmd_folder: Option<PathBuf>,
}

impl Server for RabbitMqServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "rabbitmq", folder: &self.folder, port: self.ports.amqp }
    }

    fn prepare(&self, _progress: Progress<'_>) -> Result<Command> {
        let script = program::script("rabbitmq-server")?;
        must_be_free(self.ports.amqp, "RabbitMQ, AMQP")?;
        must_be_free(self.ports.management, "RabbitMQ, management")?;
        must_be_free(self.ports.distribution, "RabbitMQ, Erlang distribution")?;
        self.write_files()?;
        self.start_epmd()?;
        let mut server = detached(script, None);
        // Crash dumps are written to the working directory.
        server.current_dir(&self.folder);
        self.environment(&mut server)?;
        Ok(server)
    }

    fn probe(&self) -> Result<()> {
        probe::amqp(self.ports.amqp)?;
        probe::management(self.ports.management)?;
        // Without epmd the node keeps serving, but the CLI tools cannot find it.
        probe::connect(self.ports.epmd).map(drop)
    }

    fn before_reuse(&self) -> Result<()> {
        self.start_epmd()
    }

    fn stop(&self) -> Result<()> {
        self.end(Signal::TERM)?;
        if let Some(epmd) = Process::recorded(&self.epmd_pid_file()) {
            epmd.end_or_kill(Signal::TERM, Duration::from_secs(5))?;
        }
        Process::forget(&self.epmd_pid_file())
    }
}

impl RabbitMqServer {
    /// Runs `rabbitmqctl` against this node and returns its output.
    pub(crate) fn ctl(&self, args: &[&str]) -> Result<String> {
        let mut ctl = Command::new(program::script("rabbitmqctl")?);
        self.environment(&mut ctl)?;
        ctl.current_dir(&self.folder).args(args);
        run(ctl)
    }

    /// If the node started epmd itself, we would not know its pid and could not stop it.
    fn start_epmd(&self) -> Result<()> {
        if Process::recorded(&self.epmd_pid_file()).is_some() {
            return Ok(());
        }
        must_be_free(self.ports.epmd, "RabbitMQ, epmd")?;
        let mut epmd = detached("epmd", None);
        epmd.env("PATH", program::path()?);
        epmd.args(["-address", "127.0.0.1", "-port", &self.ports.epmd.to_string()]);
        let process = spawn(epmd, &self.folder.join("epmd.log"))?;
        process.record(&self.epmd_pid_file())?;
        wait::until("epmd", Duration::from_secs(10), wait::NO_PROGRESS, || {
            Ok(probe::connect(self.ports.epmd).is_ok())
        })
    }

    fn write_files(&self) -> Result<()> {
        let home = self.folder.join("home");
        for folder in [&self.folder, &home, &self.folder.join("conf.d")] {
            let what = || format!("creating {}", folder.display());
            DirBuilder::new().recursive(true).mode(0o755).create(folder).with_context(what)?;
        }
        write(&self.folder.join("enabled_plugins"), "[rabbitmq_management].\n")?;
        write(&self.folder.join("rabbitmq-env.conf"), "")?;
        write(&self.folder.join("rabbitmq.conf"), &self.full_config())?;
        write_cookie(&home.join(".erlang.cookie"))
    }

    fn full_config(&self) -> String {
        format!(
            "listeners.tcp.1 = 127.0.0.1:{}\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {}\n{}\n",
            self.ports.amqp, self.ports.management, self.config
        )
    }

    /// Sets the environment for the node and its tools.
    pub(crate) fn environment(&self, command: &mut Command) -> Result<()> {
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_foreign(name.as_encoded_bytes())) {
            command.env_remove(name);
        }
        let path = |name: &str| self.folder.join(name);
        command
            .env("PATH", program::path()?)
            .env("HOME", path("home"))
            .env("LC_ALL", "C.UTF-8")
            .env("ERL_EPMD_PORT", self.ports.epmd.to_string())
            // Erlang would write it to the current directory, which is in the repository.
            .env("ERL_CRASH_DUMP", path("erl_crash.dump"))
            .env("RABBITMQ_NODENAME", self.node_name())
            .env("RABBITMQ_DIST_PORT", self.ports.distribution.to_string())
            .env("RABBITMQ_MNESIA_BASE", path("data"))
            .env("RABBITMQ_LOG_BASE", path("log"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", path("enabled_plugins"))
            .env("RABBITMQ_CONF_ENV_FILE", path("rabbitmq-env.conf"))
            .env("RABBITMQ_CONFIG_FILE", path("rabbitmq.conf"))
            .env("RABBITMQ_CONFIG_FILES", path("conf.d"))
            .env("RABBITMQ_ADVANCED_CONFIG_FILE", path("advanced.config"))
            .env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}")
            // Makes the script exec the Erlang VM, so that the recorded pid is the broker's.
            .env("RUNNING_UNDER_SYSTEMD", "true");
        Ok(())
    }

    pub(crate) fn node_name(&self) -> String {
        format!("aftercommit-{}@localhost", self.ports.amqp)
    }

    fn epmd_pid_file(&self) -> PathBuf {
        self.epmd_folder.as_ref().unwrap_or(&self.folder).join("epmd.pid")
    }
}

/// Whether the variable could point a node or its tools at another installation.
fn is_foreign(name: &[u8]) -> bool {
    [&b"RABBITMQ_"[..], b"ERL_", b"NOTIFY_SOCKET"].iter().any(|prefix| name.starts_with(prefix))
}

/// Erlang would generate a cookie, but two tools that start concurrently could generate different ones.
fn write_cookie(file: &Path) -> Result<()> {
    let what = || format!("writing {}", file.display());
    match OpenOptions::new().write(true).create_new(true).mode(0o400).open(file) {
        Ok(mut cookie) => cookie.write_all(b"aftercommit-tests").with_context(what),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(e) => Err(e).with_context(what),
    }
}
