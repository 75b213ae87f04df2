//! Python environments with the packages of the checks, and with those that tests use as independent clients.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, Result};
use crate::process::run;
use crate::programs::{build_once, programs};

/// The version that the project's scripts need. It is 3.14 because pulsar-client has no build for 3.15.
const VERSION: &str = include_str!("../../../.python-version").trim_ascii();

const CLIENTS: &str = include_str!("../../foreign/requirements.txt");

/// A Python interpreter that has the clients of `integration-tests/foreign/requirements.txt`.
///
/// # Errors
///
/// As [`with_packages`].
pub fn with_clients() -> Result<PathBuf> {
    environment(&CLIENTS.lines().collect::<Vec<_>>())
}

/// A command for a Python interpreter that has these packages, each given as `name==version`. The first call installs
/// them with pip into a virtual environment of their own.
///
/// # Errors
///
/// If Python is missing or too old, or pip fails.
pub fn with_packages(packages: &[&str]) -> Result<Command> {
    environment(packages).map(Command::new)
}

fn environment(packages: &[&str]) -> Result<PathBuf> {
    let name = format!("python-{VERSION}-{}", packages.join("-"));
    let folder = programs()?.join(name.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
    build_once(&folder, |unfinished| {
        check_version()?;
        install(unfinished, packages)
    })?;
    Ok(folder.join("bin/python"))
}

fn install(folder: &Path, packages: &[&str]) -> Result<()> {
    let mut venv = interpreter();
    venv.args(["-m", "venv", "--without-pip"]).arg(folder);
    run(venv)?;
    let mut pip = interpreter();
    pip.args(["-m", "pip", "--python"]).arg(folder);
    pip.args(["install", "--quiet", "--no-input", "--disable-pip-version-check"]).args(packages);
    run(pip).map(drop)
}

fn check_version() -> Result<()> {
    let minimum = VERSION.replace('.', ", ");
    let mut python = interpreter();
    python.args(["-c", &format!("import sys; sys.exit(sys.version_info < ({minimum}))")]);
    run(python).map(drop).map_err(|error| {
        Error::new(format!(
            "the tests need Python {VERSION} with pip: put it on PATH as python3, or set AFTERCOMMIT_PYTHON\n{error}"
        ))
    })
}

fn interpreter() -> Command {
    let mut python = Command::new(std::env::var_os("AFTERCOMMIT_PYTHON").unwrap_or_else(|| "python3".into()));
    // A version manager looks for .python-version from the working directory.
    python.current_dir(env!("CARGO_MANIFEST_DIR"));
    python
}
