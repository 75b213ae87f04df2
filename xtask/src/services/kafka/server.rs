use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::config::Settings;
use super::{bootstrap_at, probe, program};
use crate::error::{Doing, Error, Result};
use crate::ports::must_be_free;
use crate::process::{Process, detached, run, spawn, tail};
use crate::services::jars::short_lived;
use crate::wait::{self, Say};

const LOGGING: &str = include_str!("log4j2.properties");
const READY_WITHIN: Duration = Duration::from_secs(120);
const STOPPED_WITHIN: Duration = Duration::from_secs(60);

/// One Kafka node, broker and controller in one process.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) folder: PathBuf,
    /// The port of the operator's listener.
    pub(crate) port: u16,
    pub(crate) settings: Settings,
    /// Further arguments of the format, which happens once.
    pub(crate) format: Vec<String>,
    /// Options of the JVM.
    pub(crate) java: Vec<String>,
    /// The id of the cluster that it belongs to; a single node gets a random one.
    pub(crate) cluster_id: Option<String>,
}

impl Server {
    pub(crate) fn process(&self) -> Option<Process> {
        Process::recorded(&self.pid_file())
    }

    /// Starts it unless it runs, and waits until it serves.
    pub(crate) fn start(&self, say: Say<'_>) -> Result<()> {
        if let Some(running) = self.process() {
            let ready = self.await_ready(&running, say);
            // It may be found while it dies of a kill of a moment ago.
            if ready.is_ok() || running.is_alive() {
                return ready;
            }
        }
        self.await_ready(&self.launch(say)?, say)
    }

    fn await_ready(&self, process: &Process, say: Say<'_>) -> Result<()> {
        let ready = || {
            if process.is_alive() { Ok(self.probe().is_ok()) } else { Err(Error::new("it ended")) }
        };
        wait::until(&format!("kafka on port {}", self.port), READY_WITHIN, say, ready)
            .map_err(|e| Error::new(format!("kafka did not get ready: {e}\n{}", tail(&self.log()))))
    }

    /// Kafka opens its listeners one by one, in no fixed order, and the first ones already serve meanwhile.
    pub(crate) fn probe(&self) -> Result<()> {
        probe::serves(&bootstrap_at(self.port))?;
        self.settings.listeners.iter().try_for_each(|listener| probe::accepts(listener.port))
    }

    /// `TERM` is Kafka's graceful stop.
    pub(crate) fn stop(&self, signal: Signal) -> Result<()> {
        if let Some(process) = self.process() {
            process.end_or_kill(signal, STOPPED_WITHIN)?;
        }
        Process::forget(&self.pid_file())
    }

    fn launch(&self, say: Say<'_>) -> Result<Process> {
        for listener in &self.settings.listeners {
            must_be_free(listener.port, &format!("Kafka, {}", listener.name.to_lowercase()))?;
        }
        must_be_free(self.settings.controller, "Kafka, controller")?;
        // The libraries that a JVM unpacks stay behind when it is killed: not in /tmp.
        let temporary = self.folder.join("tmp");
        fs::create_dir_all(&temporary).doing(|| format!("creating {}", temporary.display()))?;
        let [properties, logging] = ["server.properties", "log4j2.properties"].map(|n| self.folder.join(n));
        let data = self.folder.join("data");
        let write = |file: &PathBuf, text: &str| {
            fs::write(file, text).doing(|| format!("writing {}", file.display()))
        };
        write(&properties, &self.settings.text(&data))?;
        write(&logging, LOGGING)?;
        if !data.join("meta.properties").exists() {
            say("formatting the data directory");
            self.format(&properties)?;
        }
        let mut java = program::JARS.java(&self.java, detached("java", None))?;
        // Where a crash dump would land.
        java.current_dir(&self.folder);
        java.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
        java.arg(format!("-Djava.io.tmpdir={}", temporary.display()));
        java.arg("kafka.Kafka").arg(&properties);
        let process = spawn(java, &self.log())?;
        process.record(&self.pid_file())?;
        Ok(process)
    }

    fn format(&self, properties: &Path) -> Result<()> {
        let mut java = program::JARS.java(&short_lived("-Xmx128m"), Command::new("java"))?;
        let id = self.cluster_id.clone().map_or_else(cluster_id, Ok)?;
        java.args(["kafka.tools.StorageTool", "format", "--cluster-id", &id]);
        java.arg("--config").arg(properties).args(&self.format);
        run(java).map(drop)
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join("server.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.folder.join("kafka.pid")
    }
}

/// A random one: 22 characters of base64, the last of which stands for two bits.
pub(super) fn cluster_id() -> Result<String> {
    let what = || "reading a random number".to_owned();
    let uuid = fs::read_to_string("/proc/sys/kernel/random/uuid").doing(what)?;
    Ok(uuid.chars().filter(char::is_ascii_hexdigit).take(21).chain(['A']).collect())
}
