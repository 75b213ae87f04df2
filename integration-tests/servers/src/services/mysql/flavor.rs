//! The two servers, and where their programs are.

use std::path::PathBuf;
use std::process::Command;

use crate::conda;
use crate::error::{Error, Result};
use crate::process::run;
use crate::services::Distribution;

/// A server that `mysql://` URLs name. Each is also a shared [`Service`](crate::services::Service).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flavor {
    /// MySQL from conda-forge. Debian has no MySQL, so [`Distribution::Debian`] uses MariaDB in its place.
    #[default]
    MySql,
    /// Debian's MariaDB.
    MariaDb,
}

impl Flavor {
    /// The server that runs for this flavor with the chosen distribution.
    pub fn actual(self) -> Result<Self> {
        Ok(if Distribution::from_env()? == Distribution::Debian { Self::MariaDb } else { self })
    }

    pub(super) fn programs(self) -> Result<Programs> {
        let flavor = self.actual()?;
        if flavor == Self::MySql {
            let bin = conda::MYSQL.prefix()?.join("bin");
            let server = bin.join("mysqld");
            return Ok(Programs { flavor, installer: server.clone(), server, client: bin.join("mysql") });
        }
        let (server, installer) = (find("mariadbd")?, find("mariadb-install-db")?);
        Ok(Programs { flavor, server, installer, client: find("mariadb")? })
    }
}

/// The programs of one installation.
pub(super) struct Programs {
    /// The server that they really are.
    pub(super) flavor: Flavor,
    pub(super) server: PathBuf,
    /// Creates a data directory.
    pub(super) installer: PathBuf,
    pub(super) client: PathBuf,
}

impl Programs {
    /// Reads the version from `mysqld  Ver 8.4.2 for Linux on x86_64`.
    pub(super) fn version(&self) -> Result<String> {
        let mut server = Command::new(&self.server);
        server.args(["--no-defaults", "--version"]);
        let text = run(server)?;
        let version = text.split_whitespace().skip_while(|word| *word != "Ver").nth(1);
        Ok(version.unwrap_or(text.trim()).to_owned())
    }
}

/// Debian installs the server in `/usr/sbin`, which is not on an ordinary user's `PATH`.
fn find(program: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    folders.map(|folder| folder.join(program)).find(|file| file.exists()).ok_or_else(|| {
        Error::new(format!("MariaDB's {program} is not installed: run `cargo xtask setup --full`"))
    })
}
