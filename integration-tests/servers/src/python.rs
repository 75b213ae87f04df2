//! Python environments with the packages of the checks, and with those that tests use as independent clients.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::conda;
use crate::error::{Error, Result};
use crate::process::run;
use crate::programs::{build_once, programs};

/// The version that the project's scripts need. It is 3.14 because pulsar-client has no build for 3.15.
const VERSION: &str = include_str!("../../../.python-version").trim_ascii();

const PACKAGE_PYTHON: &str = "python3.15";
const PACKAGE_TOOLS: &str = include_str!("../../../crates/aftercommit-cli/python/tests/requirements.txt");

const CLIENTS: &str = include_str!("../../foreign/requirements.txt");

/// A Python interpreter that has the clients of `integration-tests/foreign/requirements.txt`.
///
/// # Errors
///
/// As [`with_packages`].
pub fn with_clients() -> Result<PathBuf> {
    environment(Version::Scripts, &CLIENTS.lines().collect::<Vec<_>>())
}

/// A command for a Python interpreter that has these packages, each given as `name==version`. The first call installs
/// them with pip into a virtual environment of their own.
///
/// # Errors
///
/// If Python is missing or too old, or pip fails.
pub fn with_packages(packages: &[&str]) -> Result<Command> {
    environment(Version::Scripts, packages).map(Command::new)
}

/// A command for Python 3.15 that imports the package `aftercommit` from its source, with its drivers and tools.
///
/// # Errors
///
/// If that version is missing and conda-forge is unavailable, or pip fails.
pub fn for_package() -> Result<Command> {
    let mut python = Command::new(environment(Version::Package, &PACKAGE_TOOLS.lines().collect::<Vec<_>>())?);
    python.env("PYTHONPATH", package_source());
    Ok(python)
}

/// The folder with the package's `pyproject.toml`.
#[must_use]
pub fn package_source() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/aftercommit-cli/python"))
}

#[derive(Clone, Copy, Hash)]
enum Version {
    Scripts,
    Package,
}

fn environment(version: Version, packages: &[&str]) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    (VERSION, version, packages).hash(&mut hasher);
    let folder = programs()?.join(format!("python-{:x}", hasher.finish()));
    if !folder.exists() {
        // Before the build, which holds the lock that an installation from conda-forge needs too.
        let base = match version {
            Version::Scripts => scripts_interpreter()?,
            Version::Package => package_interpreter()?,
        };
        build_once(&folder, |unfinished| install(&base, unfinished, packages))?;
    }
    Ok(folder.join("bin/python"))
}

fn package_interpreter() -> Result<PathBuf> {
    let mut installed = command(Path::new(PACKAGE_PYTHON));
    installed.arg("--version");
    if run(installed).is_ok() {
        return Ok(PACKAGE_PYTHON.into());
    }
    conda::PYTHON.install(&|progress| println!("setup: {progress}"))?;
    Ok(conda::PYTHON.prefix()?.join("bin").join(PACKAGE_PYTHON))
}

fn install(base: &Path, folder: &Path, packages: &[&str]) -> Result<()> {
    let mut venv = command(base);
    venv.args(["-m", "venv", "--without-pip"]).arg(folder);
    run(venv)?;
    let mut pip = command(base);
    pip.args(["-m", "pip", "--python"]).arg(folder);
    pip.args(["install", "--quiet", "--no-input", "--disable-pip-version-check"]).args(packages);
    run(pip).map(drop)
}

fn scripts_interpreter() -> Result<PathBuf> {
    let program = PathBuf::from(std::env::var_os("AFTERCOMMIT_PYTHON").unwrap_or_else(|| "python3".into()));
    let minimum = VERSION.replace('.', ", ");
    let mut python = command(&program);
    python.args(["-c", &format!("import sys; sys.exit(sys.version_info < ({minimum}))")]);
    run(python).map(|_| program).map_err(|error| {
        Error::new(format!(
            "the tests need Python {VERSION} with pip: put it on PATH as python3, or set AFTERCOMMIT_PYTHON\n{error}"
        ))
    })
}

fn command(program: &Path) -> Command {
    let mut python = Command::new(program);
    // A version manager looks for .python-version from the working directory.
    python.current_dir(env!("CARGO_MANIFEST_DIR"));
    python
}
