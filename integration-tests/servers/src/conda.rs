//! Prebuilt programs from conda-forge, installed with `micromamba`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::error::{Context, Error, Result};
use crate::files::remove;
use crate::process::run;
use crate::programs::{lock, on_path, programs};
use crate::wait::Progress;

/// The current major versions of the servers.
pub const SERVERS: Environment =
    Environment { name: "conda-servers", packages: &["rabbitmq-server=4", "postgresql=18"] };

/// MySQL's long-term release. It has its own environment, so that its libraries do not constrain the other servers.
pub const MYSQL: Environment =
    Environment { name: "conda-mysql", packages: &["mysql-server=8.4", "mysql-client=8.4"] };

/// The tools of `cargo xtask ci`. Compiling cargo-deny instead takes minutes.
pub const TOOLS: Environment = Environment {
    name: "conda-tools",
    packages: &["cargo-deny=0.19", "actionlint=1.7", "biome=2.4", "mdbook=0.5", "lychee=0.23"],
};

/// The version that the Python package needs, for a system that lacks it.
pub const PYTHON: Environment = Environment { name: "conda-python", packages: &["python=3.15", "pip"] };

/// Written last, to mark an installation as complete. An environment contains absolute paths, so it cannot be built
/// under a temporary name and renamed.
const MARKER: &str = "aftercommit-packages";

/// A set of packages in a directory of its own.
#[derive(Debug)]
#[non_exhaustive]
pub struct Environment {
    name: &'static str,
    packages: &'static [&'static str],
}

impl Environment {
    /// The directory of the complete installation.
    ///
    /// # Errors
    ///
    /// When these packages are not installed.
    pub fn prefix(&self) -> Result<PathBuf> {
        let (prefix, packages) = (programs()?.join(self.name), self.packages.join(" "));
        if fs::read_to_string(prefix.join(MARKER)).is_ok_and(|installed| installed == packages) {
            return Ok(prefix);
        }
        Err(Error::new(format!(
            "the conda-forge packages {packages} are not installed: run `cargo xtask setup`"
        )))
    }

    /// Whether the packages are installed or can be.
    #[must_use]
    pub fn is_available(&self) -> bool {
        on_path("micromamba") || self.prefix().is_ok()
    }

    /// Installs the packages unless they are installed.
    ///
    /// # Errors
    ///
    /// When `micromamba` is missing or fails.
    pub fn install(&self, progress: Progress<'_>) -> Result<()> {
        let _lock = lock()?;
        if self.prefix().is_ok() {
            return Ok(());
        }
        let (prefix, packages) = (programs()?.join(self.name), self.packages.join(" "));
        if !on_path("micromamba") {
            return Err(Error::new(format!("cannot install {packages}: put micromamba on PATH")));
        }
        progress(&format!("installing {packages} from conda-forge"));
        remove(&prefix)?;
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
        micromamba.arg("--prefix").arg(&prefix).args(self.packages);
        run(micromamba)?;
        let marker = prefix.join(MARKER);
        fs::write(&marker, packages).with_context(|| format!("writing {}", marker.display()))
    }
}
