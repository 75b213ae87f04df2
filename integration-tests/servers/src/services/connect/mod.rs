//! Kafka Connect, as a private standalone worker with Debezium's PostgreSQL connector and JDBC sink.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::jars::{Jars, short_lived_options};
use super::proxied::port;
use super::rest::RestClient;
use super::{Identity, PrivateNode, Server};
use crate::error::Result;
use crate::files::write;
use crate::ports::must_be_free;
use crate::process::detached;
use crate::wait::Progress;

const JARS: Jars = Jars { title: "Kafka Connect", name: "connect", pom: include_str!("pom.xml") };

/// The default plugin discovery would scan every class of every jar at each start.
const COMMON: &str = "\
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
offset.storage.file.filename=offsets
plugin.discovery=service_load";

/// The configuration of a private worker.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeOptions<'a> {
    /// Lines for the worker's properties. They override the defaults.
    pub extra_config: &'a str,
    /// JVM options that replace the default ones, which favour a quick start over peak speed.
    pub java: Option<&'a [&'a str]>,
}

/// A private worker. After a restart it has the offsets that it flushed, but no connectors.
pub type Node = PrivateNode<ConnectServer>;

/// The server of a [`Node`].
#[derive(Debug)]
pub struct ConnectServer {
    folder: PathBuf,
    port: u16,
    config: String,
    java: Vec<String>,
}

impl Node {
    /// Starts a worker for the Kafka broker at `HOST:PORT` and waits until it is ready. Only the full tier and a
    /// benchmark need it, so the first start downloads it, rather than setup.
    ///
    /// # Errors
    ///
    /// If the download fails, or as described for [`Server`].
    pub fn start(bootstrap: &str, options: NodeOptions<'_>) -> Result<Self> {
        let config = format!("bootstrap.servers={bootstrap}\n{COMMON}\n{}\n", options.extra_config);
        let java = match options.java {
            Some(java) => java.iter().copied().map(str::to_owned).collect(),
            None => short_lived_options("-Xmx512m"),
        };
        let configure =
            |folder, ports: &mut _| Ok(ConnectServer { folder, port: port(ports)?, config, java });
        Self::create("connect", "KILL", configure)?.started()
    }

    /// The URL of the REST API.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// Starts a connector, given as an object with `name` and `config`. Fails if the worker refuses it.
    pub fn add_connector(&self, connector: &Value) -> Result<()> {
        self.server.api().post("connectors", Some(connector)).map(drop)
    }

    /// Shuts a connector down gracefully, which flushes its offsets. The next connector of that name continues from them.
    pub fn remove_connector(&self, name: &str) -> Result<()> {
        self.server.api().delete(&format!("connectors/{name}"))
    }

    /// The stack trace of the connector's first task, if that task has failed.
    pub fn failure(&self, name: &str) -> Result<Option<String>> {
        let status = self.server.api().get(&format!("connectors/{name}/status"))?;
        Ok(status["tasks"][0]["trace"].as_str().map(str::to_owned))
    }
}

impl ConnectServer {
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn api(&self) -> RestClient {
        RestClient::at(&self.url(), None, Duration::from_secs(90))
    }
}

impl Server for ConnectServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "connect", folder: &self.folder, port: self.port }
    }

    fn prepare(&self, progress: Progress<'_>) -> Result<Command> {
        JARS.fetch(progress)?;
        must_be_free(self.port, JARS.title)?;
        let file = self.folder.join("worker.properties");
        write(&file, &format!("listeners={}\n{}", self.url(), self.config))?;
        let mut java = JARS.java(&self.java, detached("java", None))?;
        java.args(["-Duser.timezone=UTC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
        java.arg(format!("-Djava.io.tmpdir={}", self.folder.display()));
        java.arg("org.apache.kafka.connect.cli.ConnectStandalone").arg(file).current_dir(&self.folder);
        Ok(java)
    }

    fn probe(&self) -> Result<()> {
        self.api().get("health").map(drop)
    }
}
