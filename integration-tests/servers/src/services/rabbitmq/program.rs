//! Where RabbitMQ and its Erlang are installed.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use crate::conda;
use crate::error::{Error, Result};
use crate::programs::{path_with, version_in};
use crate::services::Distribution;

/// One of RabbitMQ's own scripts. Debian's wrappers on `PATH` require the package's user and folders; these do not.
pub(super) fn script(name: &str) -> Result<PathBuf> {
    let scripts = match Distribution::from_env()? {
        Distribution::CondaForge => conda::SERVERS.prefix()?.join("lib/rabbitmq/sbin"),
        Distribution::Debian => PathBuf::from("/usr/lib/rabbitmq/bin"),
    };
    fs::canonicalize(scripts.join(name))
        .map_err(|_| Error::new("RabbitMQ is not installed: run `cargo xtask setup`"))
}

/// A `PATH` on which `erl` and `epmd` are the ones this RabbitMQ was built for.
pub(super) fn path() -> Result<OsString> {
    Ok(match Distribution::from_env()? {
        Distribution::CondaForge => path_with(&conda::SERVERS.prefix()?.join("bin")),
        Distribution::Debian => std::env::var_os("PATH").unwrap_or_default(),
    })
}

pub(super) fn version() -> Result<String> {
    version_in(&script("rabbitmq-server")?.with_file_name("../plugins"), "rabbit")
}
