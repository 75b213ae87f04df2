//! Python interpreters with the packages of the checks, and with those that tests use as independent clients.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{Context, Error, Result};
use crate::programs::{build, lock, programs};

const PULSAR_CLIENT: &str = "pulsar-client==3.13.0";

/// A Python interpreter that can `import pika`. Tries `AFTERCOMMIT_PYTHON`, then the system interpreter (for the Debian
/// package `python3-pika`), then `PATH`.
///
/// # Errors
///
/// If none can import it.
pub fn with_pika() -> Result<PathBuf> {
    with("pika")
}

/// Like [`with_pika`], for `confluent_kafka` (the Debian package `python3-confluent-kafka`).
pub fn with_confluent_kafka() -> Result<PathBuf> {
    with("confluent_kafka")
}

/// A command for a Python interpreter that can `import pulsar`. Debian has no such package, so setup installs it into a
/// separate folder.
///
/// # Errors
///
/// If the client is not installed.
pub fn with_pulsar_client() -> Result<Command> {
    let mut command = interpreter()?;
    command.env("PYTHONPATH", pulsar_client()?);
    let mut import_check = interpreter()?;
    import_check.env("PYTHONPATH", pulsar_client()?).args(["-c", "import pulsar"]);
    if succeeds(&mut import_check) {
        return Ok(command);
    }
    Err(Error::new("python3 cannot import pulsar: run `cargo xtask setup`"))
}

/// Installs `pulsar-client` with pip, unless it is already installed.
///
/// # Errors
///
/// If pip is missing or fails.
pub fn fetch_pulsar_client(progress: &dyn Fn(&str)) -> Result<()> {
    if with_pulsar_client().is_ok() {
        return Ok(());
    }
    let _lock = lock()?;
    progress(&format!("fetching {PULSAR_CLIENT} with pip"));
    install(&pulsar_client()?, &[PULSAR_CLIENT])
}

/// A command for a Python interpreter that has these packages, each given as `name==version`. The first call installs
/// them with pip into a separate folder.
///
/// # Errors
///
/// If pip is missing or fails.
pub fn with_packages(packages: &[&str]) -> Result<Command> {
    let name = packages.join("-").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let folder = programs()?.join(format!("python-{name}"));
    let _lock = (!folder.exists()).then(lock).transpose()?;
    if !folder.exists() {
        install(&folder, packages)?;
    }
    let mut command = interpreter()?;
    command.env("PYTHONPATH", folder);
    Ok(command)
}

fn install(folder: &Path, packages: &[&str]) -> Result<()> {
    build(folder, |unfinished| {
        let mut pip = interpreter()?;
        pip.args(["-m", "pip", "install", "--quiet", "--no-input", "--disable-pip-version-check"]);
        pip.args(["--root-user-action=ignore", "--target"]).arg(unfinished).args(packages);
        let status = pip.stdin(Stdio::null()).status().with_context(|| "starting pip".to_owned())?;
        if status.success() {
            Ok(())
        } else {
            Err(Error::new(format!("pip failed to install {}", packages.join(" "))))
        }
    })
}

/// Whether pip is available.
#[must_use]
pub fn has_pip() -> bool {
    interpreter().is_ok_and(|mut python| succeeds(python.args(["-m", "pip", "--version"])))
}

fn pulsar_client() -> Result<PathBuf> {
    programs().map(|folder| folder.join(PULSAR_CLIENT.replace("==", "-")))
}

fn interpreter() -> Result<Command> {
    with("sys").map(Command::new)
}

fn with(module: &str) -> Result<PathBuf> {
    let named = std::env::var_os("AFTERCOMMIT_PYTHON").map(PathBuf::from);
    let defaults = ["/usr/bin/python3", "python3"].map(PathBuf::from);
    named
        .into_iter()
        .chain(defaults)
        .find(|python| imports(python, module))
        .ok_or_else(|| Error::new(format!("python3 cannot import {module}: run `cargo xtask setup`")))
}

fn imports(python: &PathBuf, module: &str) -> bool {
    let mut command = Command::new(python);
    succeeds(command.args(["-c", &format!("import {module}")]))
}

fn succeeds(command: &mut Command) -> bool {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
