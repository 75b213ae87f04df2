use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::config::Settings;
use super::{bootstrap_at, probe, program};
use crate::error::{Context, Result};
use crate::files::write;
use crate::ports::must_be_free;
use crate::process::{detached, run};
use crate::services::jars::{short_lived_options, temporary_folder_option};
use crate::services::proxied::Proxied;
use crate::services::{Identity, Server};
use crate::wait::Progress;

const LOGGING: &str = include_str!("log4j2.properties");

/// One Kafka node, broker and controller in one process.
#[derive(Debug)]
pub struct KafkaServer {
    pub(crate) folder: PathBuf,
    /// The port of the operator's listener.
    pub(crate) port: u16,
    pub(crate) settings: Settings,
    pub(crate) proxied: Vec<Proxied>,
    /// Extra arguments for the initial formatting of the data directory.
    pub(crate) format: Vec<String>,
    /// Options of the JVM.
    pub(crate) java: Vec<String>,
    /// The cluster id; `None` for a random one.
    pub(crate) cluster_id: Option<String>,
}

impl Server for KafkaServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "kafka", folder: &self.folder, port: self.port }
    }

    fn prepare(&self, progress: Progress<'_>) -> Result<Command> {
        for listener in &self.settings.listeners {
            must_be_free(listener.port, &format!("Kafka, {}", listener.name.to_lowercase()))?;
        }
        must_be_free(self.settings.controller, "Kafka, controller")?;
        let temporary = temporary_folder_option(&self.folder)?;
        let [properties, logging] = ["server.properties", "log4j2.properties"].map(|n| self.folder.join(n));
        let data = self.folder.join("data");
        write(&properties, &self.settings.text(&data))?;
        write(&logging, LOGGING)?;
        if !data.join("meta.properties").exists() {
            progress("formatting the data directory");
            self.format(&properties)?;
        }
        let mut java = program::JARS.java(&self.java, detached("java", None))?;
        // Crash dumps are written to the working directory.
        java.current_dir(&self.folder);
        java.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
        java.arg(temporary);
        java.arg("kafka.Kafka").arg(&properties);
        Ok(java)
    }

    /// Kafka opens its listeners in no fixed order, and serves on the first ones before the rest are open.
    fn probe(&self) -> Result<()> {
        probe::check_ready(&bootstrap_at(self.port))?;
        self.settings.listeners.iter().try_for_each(|listener| probe::accepts(listener.port))
    }
}

impl KafkaServer {
    fn format(&self, properties: &Path) -> Result<()> {
        let mut java = program::JARS.java(&short_lived_options("-Xmx128m"), Command::new("java"))?;
        let id = self.cluster_id.clone().map_or_else(cluster_id, Ok)?;
        java.args(["kafka.tools.StorageTool", "format", "--cluster-id", &id]);
        java.arg("--config").arg(properties).args(&self.format);
        run(java).map(drop)
    }
}

/// A random cluster id: 22 base64 characters, the last of which encodes only two bits.
pub(super) fn cluster_id() -> Result<String> {
    let what = || "reading a random number".to_owned();
    let uuid = fs::read_to_string("/proc/sys/kernel/random/uuid").with_context(what)?;
    Ok(uuid.chars().filter(char::is_ascii_hexdigit).take(21).chain(['A']).collect())
}
