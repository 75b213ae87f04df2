use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;

use super::config::{SUPERUSER, Settings};
use super::operator::Operator;
use super::{JARS, probe};
use crate::error::{Doing, Error, Result};
use crate::ports::must_be_free;
use crate::process::{Process, detached, spawn, tail};
use crate::wait::{self, Say};

const LOGGING: &str = include_str!("log4j2.properties");
const READY_WITHIN: Duration = Duration::from_secs(120);
const STOPPED_WITHIN: Duration = Duration::from_secs(60);
const CLOSED_WITHIN: Duration = Duration::from_secs(90);
/// What Pulsar's own script opens of the JDK for its libraries.
const OPENED: &[&str] = &[
    "java.base/jdk.internal.loader",
    "java.base/java.nio",
    "java.base/jdk.internal.misc",
    "java.base/java.util.zip",
    "java.base/sun.net",
    "java.base/jdk.internal.platform",
    "java.management/sun.management",
    "jdk.management/com.sun.management.internal",
];

/// One standalone Pulsar, broker, bookie and metadata in one process.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) folder: PathBuf,
    pub(crate) settings: Settings,
    /// Options of the JVM.
    pub(crate) java: Vec<String>,
}

/// A JVM begins with a share of the machine's memory, of which a broker with few topics needs 60 MB.
pub(crate) fn memory() -> [String; 2] {
    ["-Xms96m", "-XX:MaxDirectMemorySize=512m"].map(str::to_owned)
}

impl Server {
    pub(crate) fn process(&self) -> Option<Process> {
        Process::recorded(&self.pid_file())
    }

    /// An operator authenticated as the superuser.
    pub(crate) fn operator(&self) -> Operator {
        let token = self.settings.secret.as_ref().map(|secret| secret.token(SUPERUSER));
        Operator::at(&self.settings.ports.admin_url(), token.as_deref())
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
        self.await_ready(&self.launch()?, say)
    }

    fn await_ready(&self, process: &Process, say: Say<'_>) -> Result<()> {
        let ready = || {
            if process.is_alive() { Ok(self.probe().is_ok()) } else { Err(Error::new("it ended")) }
        };
        wait::until(&format!("pulsar on port {}", self.settings.ports.pulsar), READY_WITHIN, say, ready)
            .map_err(|e| Error::new(format!("pulsar did not get ready: {e}\n{}", tail(&self.log()))))
    }

    /// The last thing that a start does is to create the default namespace.
    pub(crate) fn probe(&self) -> Result<()> {
        probe::speaks(&format!("127.0.0.1:{}", self.settings.ports.pulsar))?;
        self.operator()
            .with_deadline(Duration::from_secs(5))
            .get("admin/v2/persistent/public/default")
            .map(drop)
    }

    /// Closes the broker, then ends the process: at a signal alone broker and bookie close side by side, and the broker
    /// finds no bookie any more to close its ledgers with.
    pub(crate) fn stop(&self) -> Result<()> {
        if self.process().is_some() {
            let path = "admin/v2/brokers/shutdown?maxConcurrentUnloadPerSec=0&forcedTerminateTopic=true";
            // A broker that cannot close in good order ends all the same.
            let _ = self.operator().admin.with_deadline(CLOSED_WITHIN).post(path, None);
        }
        self.end(Signal::TERM)
    }

    pub(crate) fn end(&self, signal: Signal) -> Result<()> {
        if let Some(process) = self.process() {
            process.end_or_kill(signal, STOPPED_WITHIN)?;
        }
        Process::forget(&self.pid_file())
    }

    fn launch(&self) -> Result<Process> {
        let ports = self.settings.ports;
        must_be_free(ports.pulsar, "Pulsar")?;
        must_be_free(ports.web, "Pulsar, REST")?;
        must_be_free(ports.bookie, "Pulsar, bookie")?;
        if let Some(tls) = &self.settings.tls {
            must_be_free(tls.pulsar, "Pulsar, TLS")?;
            must_be_free(tls.web, "Pulsar, REST with TLS")?;
        }
        for proxied in &self.settings.proxied {
            must_be_free(proxied.port, "Pulsar, behind a proxy")?;
        }
        // The libraries that a JVM unpacks stay behind when it is killed: not in /tmp, and only until the next start.
        let temporary = self.folder.join("tmp");
        if temporary.exists() {
            fs::remove_dir_all(&temporary).doing(|| format!("removing {}", temporary.display()))?;
        }
        fs::create_dir_all(&temporary).doing(|| format!("creating {}", temporary.display()))?;
        let [conf, logging] = ["standalone.conf", "log4j2.properties"].map(|n| self.folder.join(n));
        let write = |file: &PathBuf, text: &str| {
            fs::write(file, text).doing(|| format!("writing {}", file.display()))
        };
        write(&conf, &self.settings.text())?;
        write(&logging, LOGGING)?;
        let mut java = JARS.java(&self.java, detached("java", None))?;
        // Where a crash dump would land.
        java.current_dir(&self.folder);
        java.args(OPENED.iter().map(|package| format!("--add-opens={package}=ALL-UNNAMED")));
        java.arg("-Dio.netty.tryReflectionSetAccessible=true");
        java.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
        java.arg(format!("-Djava.io.tmpdir={}", temporary.display()));
        java.arg("org.apache.pulsar.PulsarStandaloneStarter").arg("--config").arg(&conf);
        java.args(["--no-functions-worker", "--no-stream-storage"]);
        java.arg("--metadata-dir").arg(self.folder.join("data/metadata"));
        java.arg("--bookkeeper-dir").arg(self.folder.join("data/bookkeeper"));
        java.args(["--bookkeeper-port", &ports.bookie.to_string()]);
        let process = spawn(java, &self.log())?;
        process.record(&self.pid_file())?;
        Ok(process)
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join("server.log")
    }

    fn pid_file(&self) -> PathBuf {
        self.folder.join("pulsar.pid")
    }
}
