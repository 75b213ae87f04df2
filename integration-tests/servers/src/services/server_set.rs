use std::env;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::Distribution;
use crate::error::{Context, Error, Result};
use crate::files::lock_folder;

/// One set of shared servers, located by a folder and a base port.
///
/// | port | server |
/// |---|---|
/// | base + 6 | MySQL |
/// | base + 7 | MariaDB |
/// | base + 32 | PostgreSQL |
/// | base + 72 | RabbitMQ, AMQP |
/// | base + 73 | RabbitMQ, management |
/// | base + 74 | RabbitMQ, Erlang distribution |
/// | base + 75 | RabbitMQ, epmd |
/// | base + 76 | RocketMQ, name server |
/// | base + 77, 79, 80 | RocketMQ, broker |
/// | base + 81 | RocketMQ, gRPC |
/// | base + 82 | RocketMQ, operator |
/// | base + 92 | Kafka |
/// | base + 93 | Kafka, controller |
/// | base + 94 | Pulsar |
/// | base + 95 | Pulsar, REST |
/// | base + 96 | Pulsar, bookie |
#[derive(Clone, Debug)]
pub struct ServerSet {
    folder: PathBuf,
    base: u16,
    distribution: Distribution,
}

/// The highest offset that a server may use.
const SPAN: u16 = 100;
/// Below the kernel's ephemeral range, and distinct from the ports of `.ci/run`.
const DEFAULT_BASE: u16 = 25_400;

impl ServerSet {
    /// Reads `AFTERCOMMIT_PORT_BASE` (default 25400) and `AFTERCOMMIT_SERVICES_DIR`, the folder's parent. That defaults
    /// to a folder per user under `/var/tmp`, which is on disk, unlike some `/tmp`, and accessible to PostgreSQL's
    /// user.
    ///
    /// # Errors
    ///
    /// If the base is not a number between 1024 and 65435, or as [`Distribution::from_env`].
    pub fn from_env() -> Result<Self> {
        let base = env::var("AFTERCOMMIT_PORT_BASE").ok();
        let parent = env::var_os("AFTERCOMMIT_SERVICES_DIR").filter(|dir| !dir.is_empty());
        Ok(Self::new(base.as_deref(), parent.map(PathBuf::from))?.with(Distribution::from_env()?))
    }

    fn new(base: Option<&str>, parent: Option<PathBuf>) -> Result<Self> {
        let base = match base {
            None | Some("") => DEFAULT_BASE,
            Some(text) => {
                text.parse().ok().filter(|base| (1024..=u16::MAX - SPAN).contains(base)).ok_or_else(|| {
                    Error::new(format!("AFTERCOMMIT_PORT_BASE={text} is not in 1024..=65435"))
                })?
            }
        };
        let uid = rustix::process::geteuid().as_raw();
        let parent = parent.unwrap_or_else(|| PathBuf::from(format!("/var/tmp/aftercommit-services-{uid}")));
        let parent =
            std::path::absolute(&parent).with_context(|| format!("resolving {}", parent.display()))?;
        Ok(Self { folder: parent.join(base.to_string()), base, distribution: Distribution::Debian })
    }

    /// Each distribution has its own folder, because a server cannot open the data of another major version.
    fn with(&self, distribution: Distribution) -> Self {
        let suffix = match distribution {
            Distribution::CondaForge => "conda-forge",
            Distribution::Debian => "",
        };
        Self { folder: self.folder.with_extension(suffix), base: self.base, distribution }
    }

    /// The servers of the other distribution, which use the same ports.
    pub(crate) fn other_distribution(&self) -> Self {
        self.with(match self.distribution {
            Distribution::CondaForge => Distribution::Debian,
            Distribution::Debian => Distribution::CondaForge,
        })
    }

    /// The port at an offset from the base.
    #[must_use]
    pub const fn port(&self, offset: u16) -> u16 {
        self.base + offset
    }

    /// The base port.
    #[must_use]
    pub const fn base(&self) -> u16 {
        self.base
    }

    /// The folder that contains each server's folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Creates and locks the folder, so that concurrent `services up` commands run in turn.
    pub(crate) fn lock(&self) -> Result<File> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(&self.folder)
            .with_context(|| format!("creating {}", self.folder.display()))?;
        let owner =
            fs::metadata(&self.folder).with_context(|| format!("reading {}", self.folder.display()))?.uid();
        if owner != rustix::process::geteuid().as_raw() {
            return Err(Error::new(format!(
                "{} belongs to another user: set AFTERCOMMIT_SERVICES_DIR",
                self.folder.display()
            )));
        }
        lock_folder(&self.folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_offsets_from_the_base() {
        let server_set = ServerSet::new(None, None).unwrap();
        assert_eq!((server_set.port(32), server_set.port(72)), (25_432, 25_472));
        let server_set = ServerSet::new(Some("20000"), None).unwrap();
        assert_eq!((server_set.port(32), server_set.port(75)), (20_032, 20_075));
    }

    #[test]
    fn invalid_base_port_is_rejected() {
        for invalid in ["80", "65436", "65536", "-1", "many"] {
            let text = ServerSet::new(Some(invalid), None).unwrap_err().to_string();
            assert!(text.contains(&format!("AFTERCOMMIT_PORT_BASE={invalid}")), "{text}");
        }
        ServerSet::new(Some("65435"), None).unwrap();
    }

    #[test]
    fn distributions_share_ports_but_not_data() {
        let server_set = ServerSet::new(None, None).unwrap();
        let other = server_set.other_distribution();
        assert_eq!(server_set.port(32), other.port(32));
        assert_ne!(server_set.folder(), other.folder());
        assert_eq!(server_set.folder(), other.other_distribution().folder());
    }

    #[test]
    fn two_bases_never_share_a_folder() {
        let folder =
            |base| ServerSet::new(Some(base), Some(PathBuf::from("/x"))).unwrap().folder().to_owned();
        assert_eq!(folder("2000"), Path::new("/x/2000"));
        assert_ne!(folder("2000"), folder("3000"));
    }
}
