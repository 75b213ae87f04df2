use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::config::{SUPERUSER, Settings};
use super::operator::{Operator, Start};
use super::{JARS, probe};
use crate::error::Result;
use crate::files::write;
use crate::ports::must_be_free;
use crate::process::detached;
use crate::services::jars::temporary_folder_option;
use crate::services::{Identity, Server};
use crate::wait::Progress;

const LOGGING: &str = include_str!("log4j2.properties");
const CLOSE_TIMEOUT: Duration = Duration::from_secs(90);
const WARM_UP_TOPIC: &str = "persistent://public/default/warm-up";
/// The JDK packages that Pulsar's own start script opens.
const OPENED_PACKAGES: &[&str] = &[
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
pub struct PulsarServer {
    pub(crate) folder: PathBuf,
    pub(crate) settings: Settings,
    /// Options of the JVM.
    pub(crate) java: Vec<String>,
}

/// By default the initial heap is a fraction of the machine's memory, but a broker with few topics needs only 60 MB.
pub(crate) fn memory() -> [String; 2] {
    ["-Xms96m", "-XX:MaxDirectMemorySize=512m"].map(str::to_owned)
}

impl PulsarServer {
    /// An operator authenticated as the superuser.
    pub(crate) fn operator(&self) -> Operator {
        let token = self.settings.secret.as_ref().map(|secret| secret.token(SUPERUSER));
        Operator::at(&self.settings.ports.admin_url(), token.as_deref())
    }
}

impl Server for PulsarServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "pulsar", folder: &self.folder, port: self.settings.ports.pulsar }
    }

    fn prepare(&self, _progress: Progress<'_>) -> Result<Command> {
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
        let temporary = temporary_folder_option(&self.folder)?;
        let [conf, logging] = ["standalone.conf", "log4j2.properties"].map(|n| self.folder.join(n));
        write(&conf, &self.settings.text())?;
        write(&logging, LOGGING)?;
        let mut java = JARS.java(&self.java, detached("java", None))?;
        // Crash dumps are written to the working directory.
        java.current_dir(&self.folder);
        java.args(OPENED_PACKAGES.iter().map(|package| format!("--add-opens={package}=ALL-UNNAMED")));
        java.arg("-Dio.netty.tryReflectionSetAccessible=true");
        java.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
        java.arg(temporary);
        java.arg("org.apache.pulsar.PulsarStandaloneStarter").arg("--config").arg(&conf);
        java.args(["--no-functions-worker", "--no-stream-storage"]);
        java.arg("--metadata-dir").arg(self.folder.join("data/metadata"));
        java.arg("--bookkeeper-dir").arg(self.folder.join("data/bookkeeper"));
        java.args(["--bookkeeper-port", &ports.bookie.to_string()]);
        Ok(java)
    }

    /// Creating the default namespace is the last step of a start.
    fn probe(&self) -> Result<()> {
        probe::check_protocol(&format!("127.0.0.1:{}", self.settings.ports.pulsar))?;
        let operator = self.operator().with_deadline(Duration::from_secs(5));
        operator.get("admin/v2/persistent/public/default").map(drop)
    }

    /// Creates and deletes a topic with a subscription. The first one initialises the broker's own client, the bookie
    /// connection and the namespace's system topic. That takes twenty times as long as any later one, which exceeds a
    /// client's request timeout while tests keep the machine busy.
    fn after_ready(&self) -> Result<()> {
        let operator = self.operator().with_deadline(self.start_timeout());
        // An interrupted start may have left it behind.
        if !operator.topics("public/default")?.iter().any(|topic| topic == WARM_UP_TOPIC) {
            operator.create_topic(WARM_UP_TOPIC, None)?;
            operator.create_subscription(WARM_UP_TOPIC, "warm-up", Start::Earliest)?;
        }
        operator.delete_topic(WARM_UP_TOPIC)
    }

    /// Shuts the broker down before signalling the process. On a signal alone, broker and bookie shut down concurrently,
    /// and the broker cannot close its ledgers.
    fn stop(&self) -> Result<()> {
        if self.process().is_some() {
            let path = "admin/v2/brokers/shutdown?maxConcurrentUnloadPerSec=0&forcedTerminateTopic=true";
            // If this fails, the signal still ends the process.
            let _ = self.operator().admin.with_deadline(CLOSE_TIMEOUT).post(path, None);
        }
        self.end(Signal::TERM)
    }
}
