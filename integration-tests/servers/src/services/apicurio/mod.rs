//! Apicurio Registry, as a private schema registry with a Confluent-compatible API.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::jars::{Jars, short_lived_options};
use super::proxied::port;
use super::rest::RestClient;
use super::{Identity, PrivateNode, Server};
use crate::error::Result;
use crate::ports::must_be_free;
use crate::process::{detached, run};
use crate::programs::version_in;
use crate::wait::Progress;

const JARS: Jars = Jars { title: "Apicurio Registry", name: "apicurio", pom: include_str!("pom.xml") };
const ARTIFACT: &str = "apicurio-registry-app";

/// A private registry. It keeps its schemas in memory, so use [`freeze`](PrivateNode::freeze) for an outage.
pub type Node = PrivateNode<RegistryServer>;

/// The server of a [`Node`].
#[derive(Debug)]
#[non_exhaustive]
pub struct RegistryServer {
    folder: PathBuf,
    port: u16,
}

impl Node {
    /// Starts an empty registry and waits until it is ready. Only the full tier needs it, so the first start downloads
    /// it, rather than setup.
    ///
    /// # Errors
    ///
    /// If the download fails, or as described for [`Server`].
    pub fn start() -> Result<Self> {
        let configure = |folder, ports: &mut _| Ok(RegistryServer { folder, port: port(ports)? });
        Self::create("apicurio", "KILL", configure)?.started()
    }

    /// The URL of the Confluent-compatible API.
    #[must_use]
    pub fn url(&self) -> String {
        self.server.url()
    }
}

impl RegistryServer {
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}/apis/ccompat/v6", self.port)
    }

    /// Returns the executable jar.
    fn unpack(&self) -> Result<PathBuf> {
        let libs = JARS.installed()?.join("libs");
        let archive = format!("{ARTIFACT}-{}", version_in(&libs, ARTIFACT)?);
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(libs.join(&archive)).current_dir(&self.folder);
        run(tar)?;
        Ok(self.folder.join(archive.replace("-all.tar.gz", "-runner.jar")))
    }
}

impl Server for RegistryServer {
    fn identity(&self) -> Identity<'_> {
        Identity { name: "apicurio", folder: &self.folder, port: self.port }
    }

    fn prepare(&self, progress: Progress<'_>) -> Result<Command> {
        JARS.fetch(progress)?;
        must_be_free(self.port, JARS.title)?;
        let mut java = detached("java", None);
        java.args(short_lived_options("-Xmx256m")).arg("-XX:-UsePerfData");
        java.arg(format!("-Djava.io.tmpdir={}", self.folder.display()));
        java.args(["-Dquarkus.http.host=127.0.0.1", &format!("-Dquarkus.http.port={}", self.port)]);
        java.arg("-jar").arg(self.unpack()?).current_dir(&self.folder);
        Ok(java)
    }

    fn probe(&self) -> Result<()> {
        RestClient::at(&self.url(), None, Duration::from_secs(10)).get("subjects").map(drop)
    }
}
